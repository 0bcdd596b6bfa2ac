package io.github.assenttx;

import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.core.JsonFactoryBuilder;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.core.JsonStreamContext;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.json.JsonReadContext;
import com.fasterxml.jackson.databind.AnnotationIntrospector;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.DeserializationConfig;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.SerializationConfig;
import com.fasterxml.jackson.databind.cfg.MapperConfig;
import com.fasterxml.jackson.databind.deser.BeanDeserializerBuilder;
import com.fasterxml.jackson.databind.deser.BeanDeserializerModifier;
import com.fasterxml.jackson.databind.deser.BuilderBasedDeserializer;
import com.fasterxml.jackson.databind.deser.DeserializationProblemHandler;
import com.fasterxml.jackson.databind.exc.InvalidDefinitionException;
import com.fasterxml.jackson.databind.exc.MismatchedInputException;
import com.fasterxml.jackson.databind.exc.ValueInstantiationException;
import com.fasterxml.jackson.databind.introspect.Annotated;
import com.fasterxml.jackson.databind.introspect.AnnotationIntrospectorPair;
import com.fasterxml.jackson.databind.introspect.BeanPropertyDefinition;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.util.TokenBufferReadContext;
import java.lang.System.Logger.Level;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/** Shows {@link JacksonInspector} what Jackson 2 skips. */
final class Jackson2Reader implements JacksonInspector.Jackson {
  private final ObjectMapper mapper;
  private final ObjectReader reader;

  private Jackson2Reader(ObjectMapper mapper, ObjectReader reader) {
    this.mapper = mapper;
    this.reader = reader;
  }

  static JacksonInspector inspector(ObjectMapper mapper, ObjectReader reader) {
    Set<Class<?>> collecting = ConcurrentHashMap.newKeySet();
    DeserializationConfig config = reader.getConfig();
    ObjectMapper revealing = new Copy(mapper)
        .registerModule(new SimpleModule("assent-revealing").setDeserializerModifier(new RevealingModifier(collecting)))
        .setConfig(config.with(new RevealingIntrospector(config.getAnnotationIntrospector())));
    return new JacksonInspector(new Jackson2Reader(mapper, reader), new Jackson2Reader(revealing, revealing.reader()), collecting);
  }

  @Override
  public @Nullable Object read(String json, Type type, boolean lenient, JacksonInspector.Observer observer)
      throws JacksonInspector.Failure {
    ObjectReader chosen = lenient ? reader.without(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES) : reader;
    try {
      return chosen.withHandler(new Watcher(observer)).forType(mapper.constructType(type)).readValue(json);
    } catch (InvalidDefinitionException e) {
      throw new IllegalStateException(e.getOriginalMessage(), e);
    } catch (JsonProcessingException e) {
      List<String> path = e instanceof JsonMappingException mapping
          ? mapping.getPath().stream().map(at -> JacksonInspector.step(at.getFrom(), at.getFieldName())).toList() : List.of();
      throw e instanceof ValueInstantiationException refused
          ? new JacksonInspector.Failure(path, refused.getType().getRawClass(), e.getCause())
          : new JacksonInspector.Failure(path, e instanceof MismatchedInputException mismatch ? mismatch.getTargetType() : null, null);
    }
  }

  @Override
  public Set<String> writtenNames(Class<?> type) {
    Set<String> names = new HashSet<>();
    SerializationConfig config = mapper.getSerializationConfig();
    try {
      BeanDescription bean = config.introspect(mapper.constructType(type));
      bean.findProperties().stream().filter(BeanPropertyDefinition::couldSerialize).forEach(property -> names.add(property.getName()));
      JsonTypeInfo.Value id = config.getAnnotationIntrospector().findPolymorphicTypeInfo(config, bean.getClassInfo());
      if (id != null) {
        names.add(id.getPropertyName());
      }
    } catch (IllegalArgumentException e) {
      Assent.LOG.log(Level.DEBUG, "no client can write " + type.getName(), e);
    }
    return names;
  }

  /** {@link ObjectMapper#copy} fails for a subclass that does not override it. */
  @SuppressWarnings("serial")
  private static final class Copy extends ObjectMapper {
    Copy(ObjectMapper original) {
      super(original, new JsonFactoryBuilder(original.getFactory()).build());
    }
  }

  /** Turns off {@code ignoreUnknown} for classes, wherever it was set, and notes the classes with an any-setter. */
  @SuppressWarnings("serial")
  private static final class RevealingModifier extends BeanDeserializerModifier {
    private final Set<Class<?>> collecting;

    RevealingModifier(Set<Class<?>> collecting) {
      this.collecting = collecting;
    }

    @Override
    public BeanDeserializerBuilder updateBuilder(DeserializationConfig config, BeanDescription bean, BeanDeserializerBuilder builder) {
      builder.setIgnoreUnknownProperties(false);
      if (builder.getAnySetter() != null) {
        collecting.add(builder.getBuildMethod() == null ? bean.getBeanClass() : builder.getBuildMethod().getRawReturnType());
      }
      return builder;
    }
  }

  /** Turns off {@code ignoreUnknown} for properties. */
  @SuppressWarnings("serial")
  private static final class RevealingIntrospector extends AnnotationIntrospectorPair {
    RevealingIntrospector(AnnotationIntrospector original) {
      super(original, AnnotationIntrospector.nopInstance());
    }

    @Override
    public JsonIgnoreProperties.Value findPropertyIgnoralByName(MapperConfig<?> config, Annotated annotated) {
      JsonIgnoreProperties.Value ignored = super.findPropertyIgnoralByName(config, annotated);
      return ignored == null ? JsonIgnoreProperties.Value.empty() : ignored.withoutIgnoreUnknown();
    }
  }

  private static final class Watcher extends DeserializationProblemHandler {
    private final JacksonInspector.Observer observer;

    Watcher(JacksonInspector.Observer observer) {
      this.observer = observer;
    }

    /** Returns false, which leaves the property to the application's own handlers. */
    @Override
    public boolean handleUnknownProperty(DeserializationContext context, JsonParser parser, JsonDeserializer<?> deserializer, Object bean,
        String name) throws JsonMappingException {
      List<String> trail = parser.hasToken(JsonToken.VALUE_NULL) ? null : trail(parser);
      Class<?> owner = bean instanceof Class<?> type ? type : bean.getClass();
      boolean builder = deserializer instanceof BuilderBasedDeserializer;
      if (trail != null && observer.skipped(new JacksonInspector.Site(owner, builder, trail), name)) {
        throw MismatchedInputException.from(parser, owner, "unknown field");
      }
      return false;
    }

    /** Returns null if the parser reads a custom deserializer's tree, from which that deserializer may take the property itself. */
    private static @Nullable List<String> trail(JsonParser parser) {
      List<String> trail = new ArrayList<>();
      int inner = parser.currentToken().isStructStart() ? 2 : 1; // the contexts of the object itself, and of the property's value
      for (JsonStreamContext at = parser.getParsingContext(); at != null; at = at.getParent()) {
        if (!(at instanceof JsonReadContext || at instanceof TokenBufferReadContext)) {
          return null;
        }
        if (inner-- <= 0 && !at.inRoot()) {
          trail.addFirst(at.inArray() ? JacksonInspector.ELEMENT : String.valueOf(at.getCurrentName()));
        }
      }
      return trail;
    }
  }
}
