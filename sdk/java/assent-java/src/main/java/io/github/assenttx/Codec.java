package io.github.assenttx;

import java.lang.reflect.Type;
import org.jspecify.annotations.Nullable;

/** Converts payloads and results to and from JSON. The default uses Jackson 3 or 2, whichever is on the class path. */
public interface Codec {
  String encode(Object value);

  /** Decodes a value, and throws {@link IllegalArgumentException} if it does not fit the type. */
  @Nullable Object decode(String json, Type type);
}
