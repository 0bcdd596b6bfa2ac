package io.github.assenttx;

import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import java.lang.System.Logger.Level;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.core.TokenStreamContext;
import tools.jackson.core.json.JsonReadContext;
import tools.jackson.databind.AnnotationIntrospector;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.DeserializationConfig;
import tools.jackson.databind.DeserializationContext;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ObjectReader;
import tools.jackson.databind.SerializationConfig;
import tools.jackson.databind.ValueDeserializer;
import tools.jackson.databind.cfg.MapperBuilder;
import tools.jackson.databind.cfg.MapperConfig;
import tools.jackson.databind.deser.BeanDeserializerBuilder;
import tools.jackson.databind.deser.DeserializationProblemHandler;
import tools.jackson.databind.deser.ValueDeserializerModifier;
import tools.jackson.databind.deser.bean.BuilderBasedDeserializer;
import tools.jackson.databind.exc.InvalidDefinitionException;
import tools.jackson.databind.exc.MismatchedInputException;
import tools.jackson.databind.exc.ValueInstantiationException;
import tools.jackson.databind.introspect.Annotated;
import tools.jackson.databind.introspect.AnnotationIntrospectorPair;
import tools.jackson.databind.introspect.BeanPropertyDefinition;
import tools.jackson.databind.introspect.ClassIntrospector;
import tools.jackson.databind.module.SimpleModule;
import tools.jackson.databind.util.NameTransformer;
import tools.jackson.databind.util.TokenBufferReadContext;

/** Shows {@link JacksonInspector} what Jackson 3 skips. */
final class Jackson3Reader implements JacksonInspector.Jackson {
  private final ObjectMapper mapper;
  private final ObjectReader reader;

  private Jackson3Reader(ObjectMapper mapper, ObjectReader reader) {
    this.mapper = mapper;
    this.reader = reader;
  }

  static JacksonInspector inspector(ObjectMapper mapper, UnaryOperator<ObjectReader> settings) {
    Set<Class<?>> collecting = ConcurrentHashMap.newKeySet();
    MapperBuilder<?, ?> builder = mapper.rebuild();
    builder.annotationIntrospector(new RevealingIntrospector(builder.annotationIntrospector()));
    builder.addModule(new SimpleModule("assent-revealing").setDeserializerModifier(new RevealingModifier(collecting)));
    ObjectMapper revealing = builder.build();
    return new JacksonInspector(new Jackson3Reader(mapper, settings.apply(mapper.reader())),
        new Jackson3Reader(revealing, settings.apply(revealing.reader())), collecting);
  }

  @Override
  public @Nullable Object read(String json, Type type, boolean lenient, JacksonInspector.Observer observer)
      throws JacksonInspector.Failure {
    ObjectReader chosen = lenient ? reader.without(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES) : reader;
    try {
      return chosen.withHandler(new Watcher(observer)).forType(mapper.constructType(type)).readValue(json);
    } catch (InvalidDefinitionException e) {
      throw new IllegalStateException(e.getOriginalMessage(), e);
    } catch (JacksonException e) {
      List<String> path = e.getPath().stream().map(at -> JacksonInspector.step(at.from(), at.getPropertyName())).toList();
      throw e instanceof ValueInstantiationException refused
          ? new JacksonInspector.Failure(path, refused.getType().getRawClass(), e.getCause())
          : new JacksonInspector.Failure(path, e instanceof MismatchedInputException mismatch ? mismatch.getTargetType() : null, null);
    }
  }

  @Override
  public Set<String> writtenNames(Class<?> type) {
    Set<String> names = new HashSet<>();
    SerializationConfig config = mapper.serializationConfig();
    try {
      ClassIntrospector classes = config.classIntrospectorInstance().forOperation(config);
      JavaType resolved = mapper.constructType(type);
      BeanDescription bean = classes.introspectForSerialization(resolved, classes.introspectClassAnnotations(resolved));
      bean.findProperties().stream().filter(BeanPropertyDefinition::couldSerialize).forEach(property -> {
        NameTransformer unwrapping = config.getAnnotationIntrospector().findUnwrappingNameTransformer(config, property.getAccessor());
        if (unwrapping == null) {
          names.add(property.getName());
        } else {
          writtenNames(property.getRawPrimaryType()).forEach(name -> names.add(unwrapping.transform(name)));
        }
      });
      JsonTypeInfo.Value id = config.getAnnotationIntrospector().findPolymorphicTypeInfo(config, bean.getClassInfo());
      if (id != null) {
        names.add(id.getPropertyName());
      }
    } catch (IllegalArgumentException | JacksonException e) {
      Assent.LOG.log(Level.DEBUG, "no client can write " + type.getName(), e);
    }
    return names;
  }

  /** Turns off {@code ignoreUnknown} for classes, wherever it was set, and notes the classes with an any-setter. */
  @SuppressWarnings("serial")
  private static final class RevealingModifier extends ValueDeserializerModifier {
    private final Set<Class<?>> collecting;

    RevealingModifier(Set<Class<?>> collecting) {
      this.collecting = collecting;
    }

    @Override
    public BeanDeserializerBuilder updateBuilder(DeserializationConfig config, BeanDescription.Supplier bean,
        BeanDeserializerBuilder builder) {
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
    public boolean handleUnknownProperty(DeserializationContext context, JsonParser parser, ValueDeserializer<?> deserializer, Object bean,
        String name) {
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
      for (TokenStreamContext at = parser.streamReadContext(); at != null; at = at.getParent()) {
        if (!(at instanceof JsonReadContext || at instanceof TokenBufferReadContext)) {
          return null;
        }
        if (inner-- <= 0 && !at.inRoot()) {
          trail.addFirst(at.inArray() ? JacksonInspector.ELEMENT : String.valueOf(at.currentName()));
        }
      }
      return trail;
    }
  }
}
