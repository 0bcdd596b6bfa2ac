package io.github.assenttx;

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.exc.InvalidDefinitionException;
import java.lang.reflect.Type;
import org.jspecify.annotations.Nullable;

/** A codec that uses Jackson 2. It neither rounds a number nor takes a missing one for zero. */
public final class Jackson2Codec implements Codec {
  private final ObjectMapper mapper;
  private final ObjectReader reader;
  private final JacksonInspector inspector;

  public Jackson2Codec() {
    this(new ObjectMapper().findAndRegisterModules());
  }

  public Jackson2Codec(ObjectMapper mapper) {
    this.mapper = mapper;
    this.reader = mapper.reader()
        .without(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES, DeserializationFeature.ACCEPT_FLOAT_AS_INT)
        .with(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES, DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);
    this.inspector = Jackson2Reader.inspector(this.mapper, reader);
  }

  @Override
  public String encode(Object value) {
    try {
      return mapper.writeValueAsString(value);
    } catch (JsonProcessingException e) {
      throw new IllegalArgumentException(e.getOriginalMessage(), e);
    }
  }

  @Override
  public Inspection inspect(String json, Type type, boolean findDiscarded) {
    return inspector.inspect(json, type, findDiscarded);
  }

  /** Ignores unknown fields. */
  @Override
  public @Nullable Object decode(String json, Type type) {
    try {
      return reader.forType(mapper.constructType(type)).readValue(json);
    } catch (InvalidDefinitionException e) {
      throw new IllegalStateException(e.getOriginalMessage(), e);
    } catch (JsonProcessingException e) {
      throw new IllegalArgumentException(e.getOriginalMessage(), e);
    }
  }
}
