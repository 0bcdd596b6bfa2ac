package io.github.assenttx.spring;

import java.sql.SQLException;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Follows routers and Spring's wrappers to the pools behind them, without connecting. */
final class SourceGraph {
  private static final String DYNAMIC_ROUTER_NAME = "com.baomidou.dynamic.datasource.DynamicRoutingDataSource";
  /** The router of the library dynamic-datasource, which does not extend Spring's. Null if the application does not have it. */
  private static final @Nullable Class<?> DYNAMIC_ROUTER = AssentAutoConfiguration.isPresent(DYNAMIC_ROUTER_NAME)
      ? ClassUtils.resolveClassName(DYNAMIC_ROUTER_NAME, SourceGraph.class.getClassLoader()) : null;

  private SourceGraph() {}

  static boolean isRouter(DataSource source) {
    return source instanceof AbstractRoutingDataSource || DYNAMIC_ROUTER != null && DYNAMIC_ROUTER.isInstance(source);
  }

  /** Returns whether any connection of a DataSource may come from a named one. */
  static boolean reachesNamed(@Nullable Object source) {
    return source instanceof DataSource start && ends(start).anyMatch(SourceGraph::isNamed);
  }

  /** Returns the DataSources at which the paths from a DataSource end. Each is a pool, or a wrapper that does not show its target. */
  static Stream<DataSource> ends(DataSource source) {
    List<DataSource> targets = targetsOf(source);
    return targets.isEmpty() ? Stream.of(source) : targets.stream().flatMap(SourceGraph::ends);
  }

  /** Returns whether one of the {@link #ends} is a named DataSource, or wraps one. */
  static boolean isNamed(DataSource end) {
    try {
      return end.isWrapperFor(NamedSource.class);
    } catch (SQLException | RuntimeException e) { // some pools do not support the question, and a router may have no key now
      return false;
    }
  }

  private static List<DataSource> targetsOf(DataSource source) {
    try {
      Stream<?> targets = switch (source) {
        case AbstractRoutingDataSource router ->
            Stream.concat(router.getResolvedDataSources().values().stream(), Stream.ofNullable(router.getResolvedDefaultDataSource()));
        case DelegatingDataSource wrapper when !AopUtils.isAopProxy(wrapper) -> Stream.ofNullable(wrapper.getTargetDataSource());
        default -> isRouter(source) ? dynamicTargets(source).stream() : Stream.empty();
      };
      return targets.map(DataSource.class::cast).toList();
    } catch (RuntimeException e) { // a router that finds its pools at run time has no list of them
      return List.of();
    }
  }

  private static Collection<?> dynamicTargets(DataSource router) {
    Object targets = ReflectionUtils.invokeMethod(ClassUtils.getMethod(router.getClass(), "getDataSources"), router);
    return ((Map<?, ?>) Objects.requireNonNull(targets)).values();
  }
}
