package io.github.assenttx;

import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.core.JsonStreamContext;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.json.JsonReadContext;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.SerializationConfig;
import com.fasterxml.jackson.databind.deser.BuilderBasedDeserializer;
import com.fasterxml.jackson.databind.deser.DeserializationProblemHandler;
import com.fasterxml.jackson.databind.exc.InvalidDefinitionException;
import com.fasterxml.jackson.databind.exc.MismatchedInputException;
import com.fasterxml.jackson.databind.exc.ValueInstantiationException;
import com.fasterxml.jackson.databind.introspect.BeanPropertyDefinition;
import com.fasterxml.jackson.databind.util.TokenBufferReadContext;
import java.lang.System.Logger.Level;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/** Shows {@link JacksonInspector} what Jackson 2 skips. */
final class Jackson2Reader implements JacksonInspector.Jackson {
  private final ObjectMapper mapper;
  private final ObjectReader reader;

  Jackson2Reader(ObjectMapper mapper, ObjectReader reader) {
    this.mapper = mapper;
    this.reader = reader;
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
