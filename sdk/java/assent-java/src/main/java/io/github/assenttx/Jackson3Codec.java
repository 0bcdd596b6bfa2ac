package io.github.assenttx;

import java.lang.reflect.Type;
import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.DeserializationConfig;
import tools.jackson.databind.DeserializationContext;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ObjectReader;
import tools.jackson.databind.SerializationConfig;
import tools.jackson.databind.ValueDeserializer;
import tools.jackson.databind.deser.ValueDeserializerModifier;
import tools.jackson.databind.deser.jdk.NumberDeserializers;
import tools.jackson.databind.deser.std.DelegatingDeserializer;
import tools.jackson.databind.exc.InvalidDefinitionException;
import tools.jackson.databind.module.SimpleModule;
import tools.jackson.databind.ser.BeanPropertyWriter;
import tools.jackson.databind.ser.ValueSerializerModifier;

/** A codec that uses Jackson 3. It neither rounds a number nor takes a missing one for zero. */
public final class Jackson3Codec implements Codec {
  private final ObjectMapper mapper;
  private final ObjectReader reader;
  private final JacksonInspector inspector;

  public Jackson3Codec() {
    this(new ObjectMapper());
  }

  public Jackson3Codec(ObjectMapper mapper) {
    this.mapper = mapper.rebuild().addModule(new SimpleModule("assent")
        .setSerializerModifier(new Jackson2TreeCheck()).setDeserializerModifier(new MissingPrimitiveCheck())).build();
    this.reader = exact(this.mapper.reader());
    this.inspector = Jackson3Reader.inspector(this.mapper, Jackson3Codec::exact);
  }

  private static ObjectReader exact(ObjectReader reader) {
    return reader.without(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES, DeserializationFeature.ACCEPT_FLOAT_AS_INT)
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
    } catch (JacksonException e) {
      throw new IllegalArgumentException(e.getOriginalMessage(), e);
    }
  }

  /** Newer versions of Jackson 3 pass zero to a constructor for a missing primitive, despite FAIL_ON_NULL_FOR_PRIMITIVES. */
  @SuppressWarnings("serial")
  private static final class MissingPrimitiveCheck extends ValueDeserializerModifier {
    @Override
    public ValueDeserializer<?> modifyDeserializer(DeserializationConfig config, BeanDescription.Supplier bean,
        ValueDeserializer<?> found) {
      boolean isBuiltIn = found.getClass().getEnclosingClass() == NumberDeserializers.class;
      return isBuiltIn && bean.getBeanClass().isPrimitive() ? new MissingAsNull(found) : found;
    }
  }

  private static final class MissingAsNull extends DelegatingDeserializer {
    MissingAsNull(ValueDeserializer<?> primitive) {
      super(primitive);
    }

    @Override
    protected ValueDeserializer<?> newDelegatingInstance(ValueDeserializer<?> primitive) {
      return new MissingAsNull(primitive);
    }

    @Override
    public Object getAbsentValue(DeserializationContext context) {
      return getNullValue(context);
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
