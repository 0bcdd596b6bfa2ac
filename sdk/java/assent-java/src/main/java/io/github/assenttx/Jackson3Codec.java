package io.github.assenttx;

import java.lang.reflect.Type;
import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ObjectReader;
import tools.jackson.databind.SerializationConfig;
import tools.jackson.databind.exc.InvalidDefinitionException;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.module.SimpleModule;
import tools.jackson.databind.ser.BeanPropertyWriter;
import tools.jackson.databind.ser.ValueSerializerModifier;

/** A codec that uses Jackson 3. It ignores unknown members, and neither rounds a number nor takes a missing one for zero. */
public final class Jackson3Codec implements Codec {
  private final ObjectMapper mapper;
  private final ObjectReader reader;

  public Jackson3Codec() {
    this(new JsonMapper());
  }

  public Jackson3Codec(ObjectMapper mapper) {
    // Other subclasses of ObjectMapper may not support rebuild.
    this.mapper = mapper instanceof JsonMapper json
        ? json.rebuild().addModule(new SimpleModule("assent").setSerializerModifier(new Jackson2TreeCheck())).build() : mapper;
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

  /** Jackson 3 takes a JsonNode of Jackson 2 for a bean. It would write getters such as isArray in place of the node's content. */
  @SuppressWarnings("serial")
  private static final class Jackson2TreeCheck extends ValueSerializerModifier {
    @Override
    public List<BeanPropertyWriter> changeProperties(SerializationConfig config, BeanDescription.Supplier bean,
        List<BeanPropertyWriter> properties) {
      Class<?> type = bean.getBeanClass();
      if (type.getPackageName().equals("com.fasterxml.jackson.databind.node")) {
        throw new IllegalArgumentException("payloads use Jackson 3, which cannot write Jackson 2's " + type.getSimpleName()
            + ": use Json.parse(node.toString()) as the whole payload, or Jackson 3's JsonNode, or set a Jackson2Codec");
      }
      return properties;
    }
  }
}
