package io.github.assenttx.spring;

import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.util.ReflectionUtils;

/**
 * Detects that a method has saved one of its arguments. The entity keeps its generated id or its version after a rollback, so a second run
 * would try to update a row that does not exist.
 */
final class EntityArguments {
  private static final int MAX_DEPTH = 3;
  private static final Set<String> GENERATED = Set.of("jakarta.persistence.Id", "jakarta.persistence.Version",
      "org.springframework.data.annotation.Id", "org.springframework.data.annotation.Version");
  private static final ClassValue<List<Function<Object, @Nullable Object>>> READERS = new ClassValue<>() {
    @Override
    protected List<Function<Object, @Nullable Object>> computeValue(Class<?> type) {
      List<Function<Object, @Nullable Object>> readers = new ArrayList<>();
      ReflectionUtils.doWithFields(type, field -> readers.add(object -> ReflectionUtils.getField(field, object)),
          field -> (type.isRecord() && !Modifier.isStatic(field.getModifiers()) || isGenerated(field)) && field.trySetAccessible());
      ReflectionUtils.doWithMethods(type, getter -> readers.add(object -> ReflectionUtils.invokeMethod(getter, object)),
          getter -> getter.getParameterCount() == 0 && isGenerated(getter) && getter.trySetAccessible());
      return readers;
    }
  };

  private EntityArguments() {}

  /** Returns a condition that holds while the entities among the arguments have their current ids and versions. */
  static BooleanSupplier unchanged(@Nullable Object[] arguments) {
    List<BooleanSupplier> checks = new ArrayList<>();
    collect(arguments, 0, checks);
    return () -> checks.stream().allMatch(BooleanSupplier::getAsBoolean);
  }

  /** Looks into arrays, records and the JDK's collections. Other collections may be lazy. */
  private static void collect(@Nullable Object value, int depth, List<BooleanSupplier> checks) {
    if (value == null || depth > MAX_DEPTH) {
      return;
    }
    if (value instanceof Object[] array) {
      Stream.of(array).forEach(element -> collect(element, depth + 1, checks));
    } else if (value instanceof Collection<?> many && many.getClass().getName().startsWith("java.")) {
      collect(many.toArray(), depth, checks);
    } else {
      for (Function<Object, @Nullable Object> reader : READERS.get(value.getClass())) {
        Object before = read(reader, value);
        if (value instanceof Record) {
          collect(before, depth + 1, checks);
        } else {
          checks.add(() -> Objects.equals(before, read(reader, value)));
        }
      }
    }
  }

  private static @Nullable Object read(Function<Object, @Nullable Object> reader, Object entity) {
    try {
      return reader.apply(entity);
    } catch (RuntimeException e) { // a lazy proxy without a session, whose row exists already
      return null;
    }
  }

  private static boolean isGenerated(AnnotatedElement member) {
    return Stream.of(member.getAnnotations()).anyMatch(annotation -> GENERATED.contains(annotation.annotationType().getName()));
  }
}
