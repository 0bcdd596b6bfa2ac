package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static io.github.assenttx.integration.JtaApplications.commit;
import static io.github.assenttx.integration.JtaApplications.insert;
import static io.github.assenttx.integration.JtaApplications.rollBack;
import static io.github.assenttx.integration.JtaApplications.source;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import com.alibaba.druid.pool.DruidDataSource;
import com.alibaba.druid.pool.DruidPooledConnection;
import com.baomidou.dynamic.datasource.DynamicRoutingDataSource;
import com.baomidou.dynamic.datasource.toolkit.DynamicDataSourceContextHolder;
import com.mchange.v2.c3p0.ComboPooledDataSource;
import com.p6spy.engine.spy.P6DataSource;
import com.p6spy.engine.spy.appender.Slf4JLogger;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.sql.DataSource;
import net.ttddyy.dsproxy.support.ProxyDataSource;
import org.apache.commons.dbcp2.BasicDataSource;
import org.apache.ibatis.annotations.Insert;
import org.apache.ibatis.session.Configuration;
import org.apache.ibatis.session.ExecutorType;
import org.apache.ibatis.session.SqlSessionFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.mybatis.spring.SqlSessionFactoryBean;
import org.mybatis.spring.SqlSessionTemplate;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.core.namedparam.NamedParameterJdbcTemplate;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;

/** Tests the JTA manager with MyBatis and the usual pools, and its check that no pool commits by itself. */
@Timeout(300)
class JtaPoolsTest {
  private static final String UNDECLARED = " uses a pool that would commit by itself";

  @RegisterExtension
  static final JtaApplications APPS = new JtaApplications();

  /** The pools that are no beans, which Spring does not close. */
  private static final List<AutoCloseable> INLINE = new ArrayList<>();

  interface Items {
    @Insert("INSERT INTO small.item VALUES (#{id})")
    void add(String id);
  }

  /** The test chooses the key. */
  static class Router extends AbstractRoutingDataSource {
    String key;

    Router(Map<Object, Object> targets) {
      setTargetDataSources(targets);
    }

    @Override
    protected Object determineCurrentLookupKey() {
      return key;
    }
  }

  static {
    System.setProperty("p6spy.config.appender", Slf4JLogger.class.getName()); // or it would write a file
  }

  @AfterEach
  void closePools() throws Exception {
    closeInlinePools();
  }

  static void closeInlinePools() throws Exception {
    while (!INLINE.isEmpty()) {
      INLINE.removeLast().close();
    }
  }

  private static <T extends AutoCloseable> T inline(T pool) {
    INLINE.add(pool);
    return pool;
  }

  private static DataSource inlineLedger() {
    return inline(APPS.ledger.pool(1));
  }

  private static DruidDataSource druid(Postgres database) {
    DruidDataSource pool = inline(new DruidDataSource());
    pool.setUrl(database.jdbcUrl());
    pool.setValidationQuery("SELECT 1");
    assertDoesNotThrow(() -> pool.setFilters("stat,wall"));
    return pool;
  }

  static Stream<Named<Function<Postgres, DataSource>>> pools() {
    return Stream.of(
        Named.of("HikariCP", database -> database.pool(2)),
        Named.of("Druid with its wall", JtaPoolsTest::druid),
        Named.of("c3p0", database -> {
          ComboPooledDataSource pool = inline(new ComboPooledDataSource());
          pool.setJdbcUrl(database.jdbcUrl());
          return pool;
        }),
        Named.of("DBCP", database -> {
          BasicDataSource pool = new BasicDataSource();
          pool.setUrl(database.jdbcUrl());
          return pool;
        }),
        Named.of("Tomcat", database -> {
          var pool = new org.apache.tomcat.jdbc.pool.DataSource();
          pool.setDriverClassName(assertDoesNotThrow(() -> DriverManager.getDriver(database.jdbcUrl())).getClass().getName());
          pool.setUrl(database.jdbcUrl());
          pool.setInitialSize(1);
          INLINE.add(pool::close);
          return pool;
        }),
        Named.of("P6Spy", database -> new P6DataSource(inline(database.pool(2)))),
        Named.of("datasource-proxy", database -> new ProxyDataSource(inline(database.pool(2)))),
        Named.of("lazy proxy", database -> new LazyConnectionDataSourceProxy(inline(database.pool(2)))),
        Named.of("transaction-aware proxy of Druid", database -> new TransactionAwareDataSourceProxy(druid(database))));
  }

  private static void addMyBatis(AnnotationConfigApplicationContext app, String bean, Supplier<DataSource> source) {
    app.registerBean(bean, SqlSessionFactoryBean.class, () -> {
      Configuration settings = new Configuration();
      settings.addMapper(Items.class);
      SqlSessionFactoryBean factory = new SqlSessionFactoryBean();
      factory.setConfiguration(settings);
      factory.setDataSource(source.get());
      return factory;
    });
  }

  private static Items mapper(AnnotationConfigApplicationContext app, String bean, ExecutorType type) {
    return new SqlSessionTemplate(app.getBean(bean, SqlSessionFactory.class), type).getMapper(Items.class);
  }

  @ParameterizedTest
  @MethodSource("pools")
  void myBatisIsAtomicOnEveryPool(Function<Postgres, DataSource> pool) throws Exception {
    try (var app = APPS.start(Map.of(), beans -> {
      beans.registerBean("ordersDs", DataSource.class, () -> pool.apply(APPS.orders));
      beans.registerBean("ledgerDs", DataSource.class, () -> pool.apply(APPS.ledger));
      addMyBatis(beans, "ordersSql", () -> source(beans, "ordersDs"));
      addMyBatis(beans, "ledgerSql", () -> source(beans, "ledgerDs"));
    })) {
      Items orders = mapper(app, "ordersSql", ExecutorType.SIMPLE);
      Items ledger = mapper(app, "ledgerSql", ExecutorType.BATCH); // which sends its statements only before the commit
      APPS.assertAtomic(app, id -> {
        orders.add(id);
        ledger.add(id);
        assertEquals(List.of(id), // the template shares MyBatis's transaction
            new JdbcTemplate(source(app, "ordersDs")).queryForList("SELECT id FROM small.item WHERE id = ?", String.class, id));
      });
      String alone = UUID.randomUUID().toString();
      commit(app, () -> orders.add(alone));
      ledger.add(alone); // outside a transaction
      assertEquals("orders ledger", APPS.stored(alone));
    }
  }

  @Test
  void wrappersTargetKeepsItsClassAndIsNamed() throws Exception {
    Consumer<AnnotationConfigApplicationContext> wrapped =
        beans -> beans.registerBean("ledgerDs", DataSource.class, () -> new TransactionAwareDataSourceProxy(inlineLedger()));
    try (var app = APPS.start(Map.of(), wrapped)) {
      DelegatingDataSource wrapper = app.getBean("ledgerDs", DelegatingDataSource.class);
      assertSame(wrapper.getTargetDataSource(), assertInstanceOf(HikariDataSource.class, wrapper.getTargetDataSource()));
    }
    APPS.assertRefused("the transaction manager local would commit", Map.of(), wrapped.andThen(
        beans -> beans.registerBean("local", JdbcTransactionManager.class, () -> new JdbcTransactionManager(source(beans, "ledgerDs")))));
  }

  @Test
  void druidsOwnConnectionIsRefusedOnlyInATransaction() throws Exception {
    try (var app = APPS.start(Map.of(), beans -> beans.registerBean("ledgerDs", DruidDataSource.class, () -> druid(APPS.ledger)))) {
      DruidDataSource pool = app.getBean(DruidDataSource.class);
      rollBack(app, () -> {
        failure(SQLException.class, "javax.sql.DataSource", () -> pool.getConnection());
        failure(SQLException.class, "javax.sql.DataSource", () -> pool.getConnectionDirect(1000));
      });
      try (DruidPooledConnection outside = pool.getConnection()) {
        assertTrue(outside.getAutoCommit());
      }
    }
  }

  /** The manager's own statements, such as a mark, also go below the pool. */
  @Test
  void druidRollsBackWorkThatItHasNotSeen() throws Exception {
    try (var app = APPS.start(Map.of(), beans -> beans.registerBean("ledgerDs", DruidDataSource.class, () -> druid(APPS.ledger)))) {
      rollBack(app, () -> assertDoesNotThrow(() -> Postgres.update(source(app, "ledgerDs").getConnection().unwrap(Connection.class),
          "INSERT INTO small.item VALUES ('unseen')")));
      assertEquals("", APPS.stored("unseen"));
    }
  }

  @Test
  void checkForSeparateWritesPassesDruidsWall() throws Exception {
    try (var app = APPS.start(Map.of(), beans -> beans.registerBean("ledgerDs", DruidDataSource.class, () -> druid(APPS.ledger)))) {
      DataSource ledger = source(app, "ledgerDs");
      app.getBean(Assent.class).run(tx -> {
        commit(app, () -> new JdbcTemplate(ledger).queryForList("SELECT id FROM small.item"));
        failure(IllegalStateException.class, "SEPARATE_WRITE", () -> commit(app, () -> insert(ledger, "separate")));
      });
    }
  }

  @Test
  void poolThatIsNoBeanStopsTheApplication() {
    APPS.assertRefused("audit" + UNDECLARED, Map.of(),
        beans -> beans.registerBean("audit", JdbcTemplate.class, () -> new JdbcTemplate(inlineLedger())));
    APPS.assertRefused("audit" + UNDECLARED, Map.of(),
        beans -> beans.registerBean("audit", NamedParameterJdbcTemplate.class, () -> new NamedParameterJdbcTemplate(inlineLedger())));
    APPS.assertRefused("audit" + UNDECLARED, Map.of(),
        beans -> beans.registerBean("audit", JdbcClient.class, () -> JdbcClient.create(inlineLedger())));
    APPS.assertRefused("audit" + UNDECLARED, Map.of(), beans -> beans.getBeanFactory().registerSingleton("audit", inlineLedger()));
    APPS.assertRefused("audit" + UNDECLARED, Map.of(),
        beans -> addMyBatis(beans, "audit", () -> new LazyConnectionDataSourceProxy(inlineLedger())));
  }

  /** Wraps the bean "router", as a tracing library does. */
  static class Tracing implements BeanPostProcessor {
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
      return name.equals("router") ? new ProxyDataSource((DataSource) bean) : bean;
    }
  }

  private static DataSource dynamic(Map<String, DataSource> targets) {
    return new DynamicRoutingDataSource(List.of(() -> targets));
  }

  @Test
  void routerToANamedPoolNeedsABeanForEachPool() {
    Map<String, Object> excluded = Map.of("assent.databases.router", "-");
    Consumer<AnnotationConfigApplicationContext> mixed = beans -> beans.registerBean("router", DataSource.class,
        () -> new Router(Map.of("orders", source(beans, "ordersDs"), "ledger", inlineLedger())));
    APPS.assertRefused("router" + UNDECLARED, excluded, mixed);
    APPS.assertRefused("router" + UNDECLARED, excluded, mixed.andThen(beans -> beans.register(Tracing.class)));
    APPS.assertRefused("router" + UNDECLARED, excluded, beans -> beans.registerBean("router", DataSource.class,
        () -> dynamic(Map.of("master", source(beans, "ordersDs"), "ledger", inlineLedger()))));
  }

  @Test
  void dynamicRouterCannotBeNamedButReachesNamedPools() throws Exception {
    APPS.assertRefused("ordersDs leads to other DataSources", Map.of(), beans -> beans.registerBean("ordersDs", DataSource.class,
        () -> dynamic(Map.of("master", inline(APPS.orders.pool(1)), "ledger", inlineLedger()))));
    try (var app = APPS.start(Map.of("assent.databases.router", "-"), beans -> beans.registerBean("router", DataSource.class,
        () -> dynamic(Map.of("master", source(beans, "ordersDs"), "ledger", source(beans, "ledgerDs")))))) {
      APPS.assertAtomic(app, id -> List.of("master", "ledger").forEach(key -> {
        DynamicDataSourceContextHolder.push(key);
        try (Connection connection = source(app, "router").getConnection()) {
          Postgres.update(connection, "INSERT INTO small.item VALUES (?)", id);
        } catch (SQLException e) {
          throw new IllegalStateException(e);
        } finally {
          DynamicDataSourceContextHolder.poll();
        }
      }));
    }
  }

  @Test
  void declaredPoolsMayBeOutsideTransactions() throws Exception {
    Map<String, Object> excluded = Stream.of("audit", "archive", "replica", "router", "reports", "dynamic", "aware", "tenants", "tenant")
        .collect(Collectors.toMap(bean -> "assent.databases." + bean, bean -> "-"));
    try (var app = APPS.start(excluded, beans -> {
      beans.registerBean("audit", JdbcTemplate.class, () -> new JdbcTemplate(inlineLedger()));
      beans.registerBean(NamedParameterJdbcTemplate.class,
          () -> new NamedParameterJdbcTemplate(beans.getBean("audit", JdbcTemplate.class)));
      addMyBatis(beans, "archive", JtaPoolsTest::inlineLedger);
      beans.registerBean(SqlSessionTemplate.class, () -> new SqlSessionTemplate(beans.getBean("archive", SqlSessionFactory.class)));
      beans.registerBean("replica", HikariDataSource.class, () -> APPS.ledger.pool(1));
      beans.registerBean("router", DataSource.class,
          () -> new Router(Map.of("write", source(beans, "ledgerDs"), "read", source(beans, "replica"))));
      beans.register(Tracing.class);
      addMyBatis(beans, "routed", () -> source(beans, "router"));
      beans.registerBean("reports", DataSource.class, () -> new Router(Map.of("only", inlineLedger())));
      beans.registerBean("dynamic", DataSource.class, () -> dynamic(Map.of("master", inlineLedger())));
      beans.registerBean("aware", DataSource.class, () -> new TransactionAwareDataSourceProxy(inlineLedger()));
      addMyBatis(beans, "belowAware", () -> source(beans, "aware"));
      beans.registerBean("tenants", DataSource.class, () -> new Router(Map.of()) {
        @Override
        public void afterPropertiesSet() {} // as in a router that finds its pools at run time
      });
      beans.registerBean("tenant", DataSource.class, () -> fail("created"), bean -> bean.setScope("prototype"));
      beans.registerBean("lazy", JdbcTemplate.class, () -> fail("created"), bean -> bean.setLazyInit(true));
      beans.registerBean("prototype", JdbcTemplate.class, () -> fail("created"), bean -> bean.setScope("prototype"));
    })) {
      String id = UUID.randomUUID().toString();
      rollBack(app, () -> {
        insert(source(app, "ordersDs"), id);
        insert(app.getBean("audit", JdbcTemplate.class).getDataSource(), id);
      });
      assertEquals("ledger", APPS.stored(id));
    }
  }
}
