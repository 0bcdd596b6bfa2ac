package io.github.assenttx.spring;

import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import javax.sql.DataSource;
import org.apache.ibatis.session.Configuration;
import org.apache.ibatis.session.SqlSession;
import org.apache.ibatis.session.SqlSessionFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.jdbc.core.namedparam.NamedParameterJdbcTemplate;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.support.JdbcAccessor;

/**
 * Requires {@code assent.databases} to declare every pool that the start can see. An XA pool enlists itself wherever it is built, but an
 * ordinary pool that is no named bean commits by itself.
 *
 * <p>A pool is declared if it is named, or if it is behind an excluded bean. An excluded bean that also leads to a named pool declares
 * nothing, so each pool of such a router needs a bean. The check creates no bean, and therefore misses lazy and prototype templates.
 */
final class DeclaredPools {
  private static final boolean HAS_MYBATIS = AssentAutoConfiguration.isPresent("org.apache.ibatis.session.SqlSessionFactory");

  private final NamedDatabases databases;
  private final ConfigurableListableBeanFactory beans;
  /** By bean name: the DataSource that a bean is, or that it uses. */
  private final Map<String, DataSource> users = new LinkedHashMap<>();
  private final Set<DataSource> declared = Collections.newSetFromMap(new IdentityHashMap<>());

  DeclaredPools(NamedDatabases databases, ConfigurableListableBeanFactory beans) {
    this.databases = databases;
    this.beans = beans;
    addAll(DataSource.class, source -> source);
    databases.excludedSources().forEach(this::add); // another library's wrapper may hide a router's targets
    addAll(JdbcAccessor.class, JdbcAccessor::getDataSource);
    addAll(NamedParameterJdbcTemplate.class, DeclaredPools::sourceOfNamed);
    addAll(JdbcClient.class, client -> sourceOfNamed(PrivateMembers.JDBC_CLIENT.read(client)));
    if (HAS_MYBATIS) {
      MyBatis.addTo(this);
    }
  }

  private static @Nullable DataSource sourceOfNamed(@Nullable Object template) {
    return template instanceof NamedParameterJdbcTemplate named && named.getJdbcOperations() instanceof JdbcAccessor jdbc
        ? jdbc.getDataSource() : null;
  }

  private <T> void addAll(Class<T> type, Function<T, @Nullable DataSource> sourceOf) {
    for (String name : beans.getBeanNamesForType(type, false, false)) {
      if (beans.containsSingleton(name) && type.isInstance(beans.getBean(name))) { // a @Bean method may have returned null
        add(name, sourceOf.apply(beans.getBean(name, type)));
      }
    }
  }

  void add(String bean, @Nullable DataSource source) {
    if (source == null) {
      return;
    }
    users.put(bean, source);
    if (databases.declares(bean) && !SourceGraph.reachesNamed(source)) { // it is excluded, or a wrapper hides that it is named
      SourceGraph.ends(source).forEach(declared::add);
    }
  }

  void check() {
    users.forEach((bean, source) -> JtaCheck.require(
        SourceGraph.ends(source).allMatch(end -> declared.contains(end) || SourceGraph.isNamed(end)), problem(bean, source)));
  }

  private static String problem(String bean, DataSource source) {
    String property = SourceGraph.reachesNamed(source) ? "the pool's property" : "assent.databases." + bean;
    return bean + " uses a pool that would commit by itself: define that pool with @Bean, and name it in assent.databases. "
        + "If its work is outside transactions, set " + property + " to \"" + NamedDatabases.EXCLUDED + "\"";
  }

  /** This class is loaded only if MyBatis is present. */
  private static final class MyBatis {
    static void addTo(DeclaredPools pools) {
      pools.addAll(SqlSessionFactory.class, factory -> sourceOf(factory.getConfiguration()));
      pools.addAll(SqlSession.class, template -> sourceOf(template.getConfiguration()));
    }

    /** A test's mock has no configuration. */
    private static @Nullable DataSource sourceOf(@Nullable Configuration settings) {
      return settings == null || settings.getEnvironment() == null ? null : settings.getEnvironment().getDataSource();
    }
  }
}
