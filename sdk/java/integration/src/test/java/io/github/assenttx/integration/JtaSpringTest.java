package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static io.github.assenttx.integration.JtaApplications.assertCause;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.JtaManager;
import io.github.assenttx.Operation;
import io.github.assenttx.RejectedException;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.TxOptions;
import io.github.assenttx.jtashop.Checkout;
import io.github.assenttx.jtashop.Shop;
import io.github.assenttx.jtashop.ledger.Entries;
import io.github.assenttx.jtashop.ledger.Entry;
import io.github.assenttx.jtashop.orders.Purchase;
import io.github.assenttx.jtashop.orders.Purchases;
import io.github.assenttx.spring.AssentRequestInterceptor;
import io.github.assenttx.spring.AssentTransactional;
import io.github.assenttx.spring.LocalCommits;
import io.micrometer.core.instrument.MeterRegistry;
import jakarta.transaction.Status;
import jakarta.transaction.UserTransaction;
import java.io.IOException;
import java.lang.reflect.UndeclaredThrowableException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.function.Function;
import javax.sql.DataSource;
import org.hibernate.engine.transaction.jta.platform.internal.NoJtaPlatform;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.function.Executable;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.InvalidIsolationLevelException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.jta.JtaTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** Tests an application that was written for JTA, with two persistence units, Flyway and open-in-view. */
@Timeout(300)
class JtaSpringTest {
  private static final AtomicLong IDS = new AtomicLong();
  private static final String BOTH = "orders ledger";

  @RegisterExtension
  static final JtaApplications APPS = new JtaApplications();

  private static Postgres orders;
  private static Postgres ledger;
  private static ConfigurableApplicationContext context;
  private static volatile Callable<?> controllerWork;

  private final long id = IDS.incrementAndGet();
  private final Checkout checkout = context.getBean(Checkout.class);
  private final Methods methods = context.getBean(Methods.class);
  private final Purchases purchases = context.getBean(Purchases.class);
  private final Entries entries = context.getBean(Entries.class);
  private final LocalCommits commits = context.getBean(LocalCommits.class);
  private final JdbcTemplate ledgerSql = new JdbcTemplate(context.getBean("ledgerDs", DataSource.class));

  record Before(Runnable work) {}

  record After(Runnable work) {}

  record Undone(Runnable work) {}

  static class Methods {
    @Transactional
    public void plain(Runnable work) {
      work.run();
    }

    @jakarta.transaction.Transactional
    public void jakarta(Runnable work) {
      work.run();
    }

    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void separate(Runnable work) {
      work.run();
    }

    @Transactional(propagation = Propagation.NOT_SUPPORTED)
    public void outside(Runnable work) {
      work.run();
    }

    @Transactional(readOnly = true)
    public void readOnly(Runnable work) {
      work.run();
    }

    @Transactional(isolation = Isolation.SERIALIZABLE)
    public void serializable(Runnable work) {
      work.run();
    }

    @Transactional(isolation = Isolation.READ_COMMITTED)
    public void readCommitted(Runnable work) {
      work.run();
    }

    @AssentTransactional(own = false)
    public void interactive(Runnable work) {
      work.run();
    }

    @Transactional(timeout = 1)
    public void hurried(Runnable work) {
      work.run();
    }

    @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
    public void before(Before event) {
      event.work.run();
    }

    @TransactionalEventListener
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void after(After event) {
      event.work.run();
    }

    @TransactionalEventListener(phase = TransactionPhase.AFTER_ROLLBACK)
    public void undone(Undone event) {
      event.work.run();
    }
  }

  @RestController
  static class Controller {
    @RequestMapping("/work")
    String work() {
      try {
        controllerWork.call();
        return "done";
      } catch (Exception e) {
        return NestedExceptionUtils.getMostSpecificCause(e).getMessage();
      }
    }
  }

  static SpringApplicationBuilder shop(JtaServers servers, Postgres first, Postgres second, Class<?>... beans) {
    return WebService.of(servers.servers, Shop.class).sources(beans).properties("spring.config.name=jtashop",
        "app.orders.jdbc-url=" + first.jdbcUrl(), "app.orders.minimum-idle=1", "app.ledger.jdbc-url=" + second.jdbcUrl(),
        "app.ledger.minimum-idle=1");
  }

  @BeforeAll
  static void start() throws Exception {
    orders = APPS.orders;
    ledger = APPS.ledger;
    context = shop(APPS.servers, orders, ledger, Methods.class, Controller.class).run("--spring.jpa.open-in-view=true",
        "--spring.transaction.default-timeout=2m", "--management.endpoint.health.show-details=always");
    Await.equal(true, () -> context.getBean(JtaManager.class).probeResults().values().stream().allMatch(probe -> probe.problem() == null));
  }

  @AfterAll
  static void stop() {
    context.close();
  }

  @AfterEach
  void nothingIsLeft() throws Exception {
    assertEquals(Status.STATUS_NO_TRANSACTION, context.getBean(JtaManager.class).getStatus());
    assertEquals(List.of(), JtaServers.prepared(ledger));
    for (HikariDataSource pool : context.getBeansOfType(HikariDataSource.class).values()) {
      Await.equal(0, pool.getHikariPoolMXBean()::getActiveConnections);
    }
  }

  /** Returns the databases that have a row. */
  private static String stored(long key) throws Exception {
    return (String.join("", orders.query("SELECT 'orders' FROM purchase WHERE id = " + key)) + " "
        + String.join("", ledger.query("SELECT 'ledger' FROM entry WHERE id = " + key))).strip();
  }

  private <T extends Throwable> T rollsBack(Class<T> type, Executable code) throws Exception {
    T failure = assertThrows(type, code);
    assertEquals("", stored(id));
    return failure;
  }

  private static RestClient.Builder client() {
    return RestClient.builder().baseUrl(WebService.url(context));
  }

  @Test
  void repositoriesCommitTogether() throws Exception {
    rollsBack(ArithmeticException.class, () -> methods.jakarta(() -> {
      checkout.place(id, 5);
      purchases.flush();
      entries.flush();
      throw new ArithmeticException();
    }));
    checkout.place(id, 5);
    assertEquals(BOTH, stored(id));
  }

  @Test
  void failedFlushRollsBackBoth() throws Exception {
    assertCause("entry_cents_check", rollsBack(UnexpectedRollbackException.class, () -> checkout.place(id, -5)));
  }

  @Test
  void undeclaredExceptionOfAHookEndsTheTransaction() throws Exception {
    assertHookEndsTheTransaction(new IOException(), UndeclaredThrowableException.class);
  }

  @Test
  void transactionExceptionOfAHookEndsTheTransaction() throws Exception {
    assertHookEndsTheTransaction(new UnexpectedRollbackException("of an inner transaction"), UnexpectedRollbackException.class);
  }

  private void assertHookEndsTheTransaction(Exception thrown, Class<? extends RuntimeException> reported) throws Exception {
    rollsBack(reported, () -> methods.plain(() -> {
      purchases.saveAndFlush(new Purchase(id, 5));
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void beforeCommit(boolean readOnly) {
          entries.saveAndFlush(new Entry(id, 5));
          throw Undeclared.raise(thrown);
        }
      });
    }));
    assertEquals(Map.of(), TransactionSynchronizationManager.getResourceMap());
    checkout.place(id, 5);
    assertEquals(BOTH, stored(id));
  }

  private static void assertLevel(String level) {
    for (String bean : List.of("ordersDs", "ledgerDs")) {
      JdbcTemplate sql = new JdbcTemplate(context.getBean(bean, DataSource.class));
      assertEquals(level, sql.queryForObject("SHOW transaction_isolation", String.class));
    }
  }

  @Test
  void isolationLevelCoversOneTransaction() throws Exception {
    methods.serializable(() -> {
      checkout.place(id, 5);
      methods.separate(() -> assertLevel("read committed"));
      methods.readCommitted(() -> assertLevel("serializable"));
      methods.serializable(() -> assertLevel("serializable"));
    });
    assertEquals(BOTH, stored(id));
    methods.plain(() -> assertLevel("read committed"));
  }

  @Test
  void joiningMethodGetsItsLevelOrIsRefused() {
    methods.plain(() -> methods.serializable(() -> assertLevel("serializable")));
    methods.plain(() -> {
      assertLevel("read committed");
      methods.readCommitted(() -> assertLevel("read committed"));
      failure(InvalidIsolationLevelException.class, "REQUIRES_NEW", () -> methods.serializable(() -> {}));
    });
  }

  /** The pool has one connection, so the manager cannot borrow another to read the pool's level. */
  @Test
  void joiningMethodOnlyRaisesEachLevel() throws Exception {
    try (var app = APPS.start(Map.of(), beans -> beans.registerBean("ordersDs", HikariDataSource.class, () -> {
      HikariDataSource pool = orders.pool(1);
      pool.setTransactionIsolation("TRANSACTION_SERIALIZABLE");
      return pool;
    }))) {
      Function<String, String> level =
          bean -> new JdbcTemplate(app.getBean(bean, DataSource.class)).queryForObject("SHOW transaction_isolation", String.class);
      TransactionTemplate joining = new TransactionTemplate(app.getBean(JtaTransactionManager.class));
      joining.setIsolationLevel(Isolation.REPEATABLE_READ.value());
      Runnable join = () -> assertEquals(List.of("serializable", "repeatable read"),
          joining.execute(status -> List.of(level.apply("ordersDs"), level.apply("ledgerDs"))));
      JtaApplications.commit(app, join);
      JtaApplications.commit(app, () -> {
        level.apply("ordersDs");
        join.run();
      });
    }
  }

  @EnableTransactionManagement
  static class OldName {
    @Bean
    PlatformTransactionManager xatx(JtaTransactionManager manager) {
      return manager;
    }

    @Transactional("xatx")
    public void run(Runnable work) {
      work.run();
    }
  }

  @Test
  void managerMayHaveASecondName() throws Exception {
    try (var app = APPS.start(Map.of(), beans -> beans.register(OldName.class))) {
      app.getBean(OldName.class).run(() -> assertEquals(Status.STATUS_ACTIVE, app.getBean(JtaManager.class).getStatus()));
    }
  }

  @Test
  void swallowedErrorsRollBackBoth() throws Exception {
    rollsBack(UnexpectedRollbackException.class, () -> methods.plain(() -> {
      checkout.place(id, 5);
      assertThrows(ArithmeticException.class, () -> methods.plain(() -> {
        throw new ArithmeticException();
      }));
    }));
    rollsBack(UnexpectedRollbackException.class, () -> methods.plain(() -> {
      purchases.save(new Purchase(id, 5));
      ledgerSql.update("INSERT INTO entry VALUES (?, 5)", id);
      assertThrows(DataAccessException.class, () -> ledgerSql.execute("SELECT 1 / 0"));
    }));
  }

  @Test
  void separateWorkSurvives() throws Exception {
    long outside = IDS.incrementAndGet();
    rollsBack(ArithmeticException.class, () -> methods.plain(() -> {
      ledgerSql.update("INSERT INTO entry VALUES (?, 5)", id);
      methods.readOnly(() -> assertTrue(entries.existsById(id)));
      methods.separate(() -> {
        assertFalse(entries.existsById(id));
        checkout.place(-id, 5);
      });
      methods.outside(() -> ledgerSql.update("INSERT INTO entry VALUES (?, 5)", outside));
      purchases.saveAndFlush(new Purchase(id, 5));
      throw new ArithmeticException();
    }));
    assertEquals(BOTH, stored(-id));
    assertEquals("ledger", stored(outside));
  }

  @Test
  void readOnlyMethodWritesNothing() throws Exception {
    checkout.place(id, 5);
    methods.readOnly(() -> {
      purchases.findById(id).orElseThrow().cents = entries.findById(id).orElseThrow().cents + 1;
      failure(IllegalStateException.class, "writable", () -> commits.add(Operation.action("shop", "mail", "never")));
    });
    assertEquals(List.of("5"), orders.query("SELECT cents FROM purchase WHERE id = " + id));
  }

  @Test
  void listenersSeeTheOutcome() throws Exception {
    List<String> heard = new CopyOnWriteArrayList<>();
    Consumer<Long> place = cents -> methods.plain(() -> {
      context.publishEvent(new Before(() -> entries.save(new Entry(id, cents))));
      context.publishEvent(new Undone(() -> heard.add("undone")));
      context.publishEvent(new After(() -> {
        heard.add("sees " + purchases.existsById(id) + " " + entries.existsById(id));
        checkout.place(-id, 5);
      }));
      purchases.save(new Purchase(id, 5));
    });
    rollsBack(UnexpectedRollbackException.class, () -> place.accept(-5L));
    place.accept(5L);
    assertEquals(List.of("undone", "sees true true"), heard);
    assertEquals(BOTH, stored(-id));
  }

  @Test
  void userTransactionSurroundsMethods() throws Exception {
    UserTransaction user = context.getBean(UserTransaction.class);
    user.begin();
    checkout.place(id, 5);
    user.rollback();
    assertEquals("", stored(id));
    user.begin();
    checkout.place(id, 5);
    user.commit();
    assertEquals(BOTH, stored(id));
  }

  @Test
  void timeoutCancelsTheStatement() throws Exception {
    assertEquals(120, context.getBean(JtaTransactionManager.class).getDefaultTimeout());
    RuntimeException failure = rollsBack(RuntimeException.class, () -> methods.hurried(() -> {
      ledgerSql.update("INSERT INTO entry VALUES (?, 5)", id);
      ledgerSql.execute("SELECT pg_sleep(3600)");
    }));
    assertTrue(failure.getMessage().contains("TRANSACTION_TIMEOUT"), failure::toString);
    Await.equal(List.of(), () -> ledger.query("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"));
  }

  @Test
  void sessionStaysOpenInView() throws Exception {
    checkout.place(id, 5);
    controllerWork = () -> {
      Purchase early = purchases.findById(id).orElseThrow();
      methods.plain(() -> {
        early.cents = 7;
        purchases.save(early);
        entries.findById(id).orElseThrow().cents = 7;
      });
      assertTrue(early == purchases.findById(id).orElseThrow(), "the session has ended");
      checkout.place(-id, 5);
      return null;
    };
    assertEquals("done", client().build().post().uri("/work").retrieve().body(String.class));
    assertEquals(List.of("7"), orders.query("SELECT cents FROM purchase WHERE id = " + id));
    assertEquals(List.of("7"), ledger.query("SELECT cents FROM entry WHERE id = " + id));
    assertEquals(BOTH, stored(-id));
  }

  @Test
  void duplicateArrivesUnwrapped() throws Exception {
    TxOptions options = TxOptions.defaults().idempotencyKey("order/" + id);
    Operation receipt = Operation.action("shop", "mail", "receipt " + id).afterCommit();
    methods.plain(() -> {
      checkout.place(id, 5);
      commits.add(options, receipt);
    });
    assertThrows(ReplayedException.class, () -> methods.plain(() -> {
      checkout.place(id, 6);
      commits.add(options, receipt);
    }));
    Await.equal(true, () -> APPS.servers.actions.contains("receipt " + id));
    assertEquals(List.of("5"), orders.query("SELECT cents FROM purchase WHERE id = " + id));
    assertEquals(List.of("5"), ledger.query("SELECT cents FROM entry WHERE id = " + id));
  }

  @Test
  void keyNeedsNoOperation() throws Exception {
    String key = "order/" + id;
    rollsBack(RejectedException.class, () -> methods.plain(() -> {
      checkout.place(id, 5);
      commits.add(TxOptions.defaults());
    }));
    rollsBack(IllegalStateException.class, () -> methods.plain(() -> {
      checkout.placeOnce(key, id, 4);
      commits.beforeCommit(ready -> {
        throw new IllegalStateException("fails while it holds the key");
      });
    }));
    checkout.placeOnce(key, id, 5);
    assertThrows(ReplayedException.class, () -> checkout.placeOnce(key, id, 6));
    assertEquals(List.of("5"), orders.query("SELECT cents FROM purchase WHERE id = " + id));
    assertEquals(List.of("5"), ledger.query("SELECT cents FROM entry WHERE id = " + id));
  }

  @Test
  void tableOfMessageIdsDiscardsADuplicate() throws Exception {
    ledger.query("CREATE TABLE IF NOT EXISTS received (id bigint PRIMARY KEY)");
    for (long cents : List.of(5L, 6L)) {
      methods.plain(() -> {
        if (ledgerSql.update("INSERT INTO received VALUES (?) ON CONFLICT DO NOTHING", id) > 0) {
          checkout.place(id, cents);
        }
      });
    }
    assertEquals(List.of("5"), orders.query("SELECT cents FROM purchase WHERE id = " + id));
    assertEquals(List.of("5"), ledger.query("SELECT cents FROM entry WHERE id = " + id));
  }

  @Test
  void refusalArrivesUnwrapped() throws Exception {
    for (boolean hasCallback : List.of(false, true)) {
      rollsBack(AbortedException.class, () -> methods.plain(() -> {
        checkout.place(id, 5);
        commits.add(Operation.action("shop", "charge", "stolen"));
        assertEquals(1, commits.pending().size());
        if (hasCallback) {
          commits.beforeCommit(ready -> {});
        }
      }));
    }
  }

  @Test
  void callbackFollowsTheFlushAndIsFlushed() throws Exception {
    Consumer<Long> place = cents -> methods.plain(() -> {
      Purchase purchase = purchases.save(new Purchase(id, 5));
      entries.save(new Entry(id, cents));
      commits.beforeCommit(ready -> purchase.charge = ready.branches().getFirst().results().getFirst().toString());
      context.publishEvent(new Before(() -> commits.add(Operation.action("shop", "charge", "card " + cents))));
    });
    rollsBack(DataAccessException.class, () -> place.accept(-5L));
    place.accept(5L);
    assertEquals(List.of("42"), orders.query("SELECT charge FROM purchase WHERE id = " + id));
    assertEquals(List.of("card 5"), APPS.servers.actions.stream().filter(action -> action.contains("card")).toList());
  }

  /** Calls the controller from a transaction, and returns its response. */
  private String call(Callable<?> work, boolean commitsCaller) {
    controllerWork = work;
    StringBuilder response = new StringBuilder();
    Runnable caller = () -> context.getBean(Assent.class).run(tx -> response.append(
        client().requestInterceptor(new AssentRequestInterceptor()).build().post().uri("/work").retrieve().body(String.class)));
    if (commitsCaller) {
      caller.run();
    } else {
      assertThrows(AbortedException.class, caller::run);
    }
    return response.toString();
  }

  @Test
  void calledServiceCannotWrite() throws Exception {
    UserTransaction user = context.getBean(UserTransaction.class);
    List<Callable<?>> writes = List.of(() -> entries.save(new Entry(id, 5)), () -> {
      user.begin();
      checkout.place(id, 5);
      user.commit();
      return null;
    }, () -> {
      methods.readOnly(() -> ledgerSql.update("INSERT INTO entry VALUES (?, 5)", id));
      return null;
    }, () -> {
      methods.plain(() -> commits.add(Operation.action("shop", "mail", "never")));
      return null;
    });
    for (Callable<?> write : writes) {
      String response = call(write, false);
      assertTrue(response.startsWith("NOT_JOINED"), response);
      assertEquals("", stored(id));
    }
  }

  @Test
  void calledServiceMayLockAndWriteSeparately() throws Exception {
    assertEquals("done", call(() -> {
      methods.separate(() -> checkout.place(id, 5));
      methods.plain(() -> ledgerSql.queryForList("SELECT id FROM entry WHERE id = ? FOR UPDATE", id));
      return null;
    }, true));
    assertEquals(BOTH, stored(id));
  }

  @Test
  void interactiveTransactionMayWriteOnlySeparately() throws Exception {
    failure(IllegalStateException.class, "SEPARATE_WRITE", () -> methods.interactive(() -> checkout.place(id, 5)));
    assertEquals("", stored(id));
    methods.interactive(() -> {
      methods.plain(purchases::count);
      TransactionTemplate separate = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
      separate.setPropagationBehavior(Propagation.REQUIRES_NEW.value());
      separate.executeWithoutResult(status -> checkout.place(id, 5));
      methods.outside(() -> checkout.place(IDS.incrementAndGet(), 5));
    });
    assertEquals(BOTH, stored(id));
  }

  @Test
  void metersAndHealthShowOutcomesAndProbes() {
    MeterRegistry meters = context.getBean(MeterRegistry.class);
    var joint = meters.get("assent.jta.transactions").tags("outcome", "committed", "joint", "true").functionCounter();
    double before = joint.count();
    checkout.place(id, 5);
    purchases.count();
    assertEquals(before + 1, joint.count());
    assertEquals(1, meters.get("assent.jta.probe.passed").tag("service", "ledger-db").gauge().value());
    String health = client().build().get().uri("/actuator/health/assent").retrieve().body(String.class);
    assertTrue(health.contains("\"probe.ledger-db\":true"), health);
  }

  private static DataSource lazyLedger(AnnotationConfigApplicationContext small) {
    return new LazyConnectionDataSourceProxy(small.getBean("ledgerDs", DataSource.class));
  }

  @Test
  void wrongSettingsStopTheApplication() throws Exception {
    APPS.assertRefused("cannot be combined with assent.own", Map.of("assent.own", "orders-db"), small -> {});
    APPS.assertRefused("cannot be combined with assent.decided-by", Map.of("assent.decided-by", "orders-db"), small -> {});
    APPS.assertRefused("cannot be combined with assent.participant", Map.of("assent.participant.name", "shop"), small -> {});
    APPS.assertRefused("named twice", Map.of("assent.databases.ledgerDs", "orders-db"), small -> {});
    APPS.assertRefused("assent.databases.typo names no DataSource", Map.of("assent.databases.typo", "third-db"), small -> {});
    APPS.assertRefused("the DataSource third would commit by itself", Map.of(),
        small -> small.registerBean("third", DataSource.class, () -> orders.pool(1)));
    APPS.assertRefused("leads to other DataSources", Map.of("assent.databases.lazy", "third-db"),
        small -> small.registerBean("lazy", DataSource.class, () -> lazyLedger(small)));
  }

  @Test
  void wrongBeansStopTheApplication() throws Exception {
    for (String name : List.of("transactionManager", "other")) {
      APPS.assertRefused("the transaction manager " + name + " would commit", Map.of(),
          small -> small.registerBean(name, JdbcTransactionManager.class, () -> new JdbcTransactionManager(lazyLedger(small))));
    }
    APPS.assertRefused("would never flush", Map.of(), small -> small.registerBean(LocalContainerEntityManagerFactoryBean.class, () -> {
      LocalContainerEntityManagerFactoryBean unit = new LocalContainerEntityManagerFactoryBean();
      unit.setDataSource(small.getBean("ledgerDs", DataSource.class));
      unit.setPackagesToScan(Entry.class.getPackageName());
      unit.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
      return unit;
    }));
    APPS.assertRefused("does not join", Map.of(), small -> small.registerBean(LocalContainerEntityManagerFactoryBean.class, () -> {
      LocalContainerEntityManagerFactoryBean unit = Shop.unit(small.getBean("ledgerDs", DataSource.class), Entry.class);
      unit.setJpaPropertyMap(Map.of("hibernate.transaction.jta.platform", NoJtaPlatform.INSTANCE,
          "hibernate.dialect", "org.hibernate.dialect.PostgreSQLDialect"));
      return unit;
    }));
  }

  @Test
  void withoutAssentOnlyOneDatabaseCommits() throws Exception {
    try (AnnotationConfigApplicationContext small = APPS.create(Map.of("assent.enabled", "false"))) {
      small.refresh();
      TransactionTemplate template = new TransactionTemplate(small.getBean(JtaTransactionManager.class));
      Runnable book = () -> new JdbcTemplate(small.getBean("ledgerDs", DataSource.class)).update("INSERT INTO entry VALUES (?, 5)", id);
      assertCause("assent.enabled is false", rollsBack(AssentException.class, () -> template.executeWithoutResult(status -> {
        book.run();
        new JdbcTemplate(small.getBean("ordersDs", DataSource.class)).update("INSERT INTO purchase VALUES (?, 5)", id);
      })));
      template.executeWithoutResult(status -> book.run());
      assertEquals("ledger", stored(id));
    }
  }

  @Test
  void excludedDatabaseMayHaveItsOwnManager() throws Exception {
    try (AnnotationConfigApplicationContext small = APPS.create(Map.of("assent.databases.reports", "-"))) {
      small.getBeanDefinition("ledgerDs").setLazyInit(true);
      small.registerBean("reports", HikariDataSource.class, () -> orders.pool(1));
      small.registerBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(small.getBean("reports", DataSource.class)));
      small.refresh();
      assertInstanceOf(JtaTransactionManager.class, small.getBean(TransactionManager.class));
      assertEquals(List.of("ledger-db", "orders-db"), small.getBean(JtaManager.class).probeResults().keySet().stream().sorted().toList());
    }
  }
}
