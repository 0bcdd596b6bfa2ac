package io.github.assenttx.spring;

import java.lang.reflect.Method;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.springframework.cache.annotation.AnnotationCacheOperationSource;
import org.springframework.cache.interceptor.CacheOperation;
import org.springframework.cache.interceptor.CacheOperationSource;
import org.springframework.cache.interceptor.CacheableOperation;
import org.springframework.util.ClassUtils;

/** Warns of cache annotations whose changes cannot wait for the outcome. They are right if the cached value does not depend on it. */
final class CacheCheck {
  private final CacheOperationSource annotations = new AnnotationCacheOperationSource(false);
  private final Warnings warnings = new Warnings();

  /** A join or an operation does not learn its outcome. */
  void check(Method method, Class<?> type, boolean learnsOutcome) {
    Collection<CacheOperation> operations = Objects.requireNonNullElse(annotations.getCacheOperations(method, type), List.of());
    boolean usesJcache = Stream.of(method.getAnnotations()).anyMatch(found -> found.annotationType().getName().startsWith("javax.cache."));
    if (!learnsOutcome && (usesJcache || !operations.isEmpty())) {
      warn(method, "a join or an operation does not learn its outcome: change the cache in an action after the commit");
    } else if (usesJcache || operations.stream().anyMatch(found -> found instanceof CacheableOperation lookup && lookup.isSync())) {
      warn(method, "it uses JCache's annotations or sync = true: move the annotation to the caller");
    }
  }

  void warn(Method method, String cause) {
    warnings.log("CACHE_BEFORE_OUTCOME: " + ClassUtils.getQualifiedMethodName(method) + " changes its cache before its transaction is "
        + "decided, so the cache can keep an aborted or stale value. The reason is that " + cause);
  }
}
