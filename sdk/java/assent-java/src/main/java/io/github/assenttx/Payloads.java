package io.github.assenttx;

import java.lang.reflect.Type;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Applies a codec to everything but {@link Json}. The default codec is created only when it is needed. */
final class Payloads {
  private volatile @Nullable Codec codec;

  Payloads(@Nullable Codec codec) {
    this.codec = codec;
  }

  Json encode(@Nullable Object value) {
    if (value == null) {
      return Json.NULL;
    }
    return value instanceof Json json ? json : Json.parse(codec().encode(value));
  }

  @SuppressWarnings("unchecked")
  <T> @Nullable T decode(Json json, Type type) {
    return (T) (type == Json.class ? json : codec().decode(json.toString(), type));
  }

  Codec.Inspection inspect(Json json, Type type, boolean findDiscarded) {
    return type == Json.class ? new Codec.Inspection(json, null, List.of(), false, null)
        : codec().inspect(json.toString(), type, findDiscarded);
  }

  private Codec codec() {
    Codec found = codec;
    if (found == null) {
      if (exists("tools.jackson.databind.ObjectMapper")) {
        found = new Jackson3Codec();
      } else if (exists("com.fasterxml.jackson.databind.ObjectMapper")) {
        found = new Jackson2Codec();
      } else {
        throw new IllegalStateException("payloads need a codec: add jackson-databind to the class path, or set a Codec");
      }
      codec = found;
    }
    return found;
  }

  private static boolean exists(String name) {
    return Payloads.class.getClassLoader().getResource(name.replace('.', '/') + ".class") != null;
  }
}
