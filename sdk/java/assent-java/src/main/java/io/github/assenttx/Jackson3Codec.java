package io.github.assenttx;

import java.lang.reflect.Type;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ObjectReader;
import tools.jackson.databind.exc.InvalidDefinitionException;

/** A codec that uses Jackson 3. It ignores unknown members, and neither rounds a number nor takes a missing one for zero. */
public final class Jackson3Codec implements Codec {
  private final ObjectMapper mapper;
  private final ObjectReader reader;

  public Jackson3Codec() {
    this(new ObjectMapper());
  }

  public Jackson3Codec(ObjectMapper mapper) {
    this.mapper = mapper;
    this.reader = mapper.reader()
        .without(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES, DeserializationFeature.ACCEPT_FLOAT_AS_INT)
        .with(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES, DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);
  }

  @Override
  public String encode(Object value) {
    try {
      return mapper.writeValueAsString(value);
    } catch (JacksonException e) {
      throw new IllegalArgumentException(e.getOriginalMessage(), e);
    }
  }

  @Override
  public @Nullable Object decode(String json, Type type) {
    try {
      return reader.forType(mapper.constructType(type)).readValue(json);
    } catch (InvalidDefinitionException e) {
      throw new IllegalStateException(e.getOriginalMessage(), e);
    } catch (JacksonException e) {
      throw new IllegalArgumentException(e.getOriginalMessage(), e);
    }
  }
}
