package io.github.assenttx;

import java.lang.reflect.Field;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/**
 * A registered operation, action or undo, with the type of its payload.
 *
 * @param lockFields the fields that the locks use. The type may lack them, and yet they are not unknown.
 */
record Handler<P>(Type payloadType, Participant.ResultHandler<P> code, List<Lock> locks, Set<String> lockFields, boolean external,
    Database.@Nullable Isolation isolation) {
  private static final Pattern PLACEHOLDER = Pattern.compile("\\{([^{}:]+)(?::([^{}]+))?}");

  Handler(Type payloadType, Participant.ResultHandler<P> code, List<Lock> locks, boolean external) {
    this(payloadType, code, locks, locks.stream().flatMap(lock -> PLACEHOLDER.matcher(lock.key()).results()).map(found -> found.group(1))
        .collect(Collectors.toUnmodifiableSet()), external, null);
  }

  Handler<P> withIsolation(Database.Isolation level) {
    return new Handler<>(payloadType, code, locks, lockFields, external, level);
  }

  @SuppressWarnings("unchecked")
  Json run(Call call, Fit payload, Payloads payloads) throws Exception {
    return payloads.encode(code.handle(call, (P) payload.require()));
  }

  /** Returns the members {@code params} and {@code locks} of a registration, or none if no locks are declared. */
  Map<String, Object> declaration() {
    Map<String, String> params = new TreeMap<>();
    List<Lock> templates = new ArrayList<>();
    for (Lock lock : locks) {
      templates.add(new Lock(PLACEHOLDER.matcher(lock.key()).replaceAll(found -> {
        params.put(found.group(1), found.group(2) == null ? typeOf(found.group(1)) : found.group(2));
        return "{$1}";
      }), lock.mode()));
    }
    List<Json> encoded = Lock.encode(templates);
    return encoded == null ? Map.of() : Map.of("params", params, "locks", encoded);
  }

  private String typeOf(String parameter) {
    for (Class<?> type = payloadType instanceof Class<?> c ? c : null; type != null; type = type.getSuperclass()) {
      for (Field field : type.getDeclaredFields()) {
        String name = field.getName().equals(parameter) ? typeName(field.getGenericType()) : null;
        if (name != null) {
          return name;
        }
      }
    }
    throw new IllegalArgumentException(payloadType.getTypeName() + " has no field \"" + parameter + "\" whose type a lock can use: "
        + "correct the name, or state the type, as in {" + parameter + ":integer}");
  }

  private static @Nullable String typeName(Type type) {
    if (type instanceof ParameterizedType list && list.getRawType() instanceof Class<?> raw && Collection.class.isAssignableFrom(raw)) {
      String element = typeName(list.getActualTypeArguments()[0]);
      return element == null ? null : element + "[]";
    }
    return switch (type.getTypeName()) {
      case "int", "long", "short", "java.lang.Integer", "java.lang.Long", "java.lang.Short", "java.math.BigInteger" -> "integer";
      case "double", "float", "java.lang.Double", "java.lang.Float", "java.math.BigDecimal" -> "number";
      case "boolean", "java.lang.Boolean" -> "boolean";
      case "java.lang.String" -> "string";
      case "java.util.UUID" -> "uuid";
      default -> null;
    };
  }
}
