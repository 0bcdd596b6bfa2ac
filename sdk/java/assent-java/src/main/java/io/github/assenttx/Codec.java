package io.github.assenttx;

import java.lang.reflect.Type;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Converts payloads and results to and from JSON. The default uses Jackson 3 or 2, whichever is on the class path. */
public interface Codec {
  /**
   * A payload as a handler's type sees it.
   *
   * @param value the decoded payload, unless there is an error
   * @param error why the type cannot decode the payload. It should name fields, and quote no values.
   * @param unknownFields the paths of the non-null fields that a closed type lacks, such as {@code lines[].note} or {@code prices.*.tax}
   * @param checked whether the codec has looked into the type as an object with named fields, open or closed
   * @param discardedFields the paths of all non-null fields that an open type drops on purpose, or null if the codec has not found out
   */
  record Inspection(@Nullable Object value, @Nullable String error, List<String> unknownFields, boolean checked,
      @Nullable List<String> discardedFields) {}

  String encode(Object value);

  /** Decodes a value, and throws {@link IllegalArgumentException} if it does not fit the type. */
  @Nullable Object decode(String json, Type type);

  /**
   * Decodes a participant's payload. The default finds no unknown fields, so a codec that wraps another should forward this method.
   *
   * @param findDiscarded whether the caller needs {@link Inspection#discardedFields}
   */
  default Inspection inspect(String json, Type type, boolean findDiscarded) {
    try {
      return new Inspection(decode(json, type), null, List.of(), false, null);
    } catch (IllegalArgumentException e) {
      return new Inspection(null, String.valueOf(e.getMessage()), List.of(), false, null);
    }
  }
}
