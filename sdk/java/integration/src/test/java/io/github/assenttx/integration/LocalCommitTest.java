package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.KeyOutcome;
import io.github.assenttx.Listener;
import io.github.assenttx.LocalCommitLostException;
import io.github.assenttx.Operation;
import io.github.assenttx.OutcomeUnknownException;
import io.github.assenttx.Participant;
import io.github.assenttx.Refusal;
import io.github.assenttx.Registration;
import io.github.assenttx.RejectedException;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentTransactional;
import io.github.assenttx.spring.LocalCommits;
import io.github.assenttx.spring.ReserveFirstTemplate;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.Id;
import jakarta.persistence.LockModeType;
import jakarta.persistence.PersistenceContext;
import jakarta.persistence.Version;
import java.io.IOException;
import java.lang.reflect.UndeclaredThrowableException;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.LongConsumer;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aspectj.lang.ProceedingJoinPoint;
import org.aspectj.lang.annotation.Around;
import org.aspectj.lang.annotation.Aspect;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.ThrowingConsumer;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.MapPropertySource;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionException;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests orders that the shop's own COMMIT decides, with JPA and with plain JDBC. The bank has another database. */
@Timeout(300)
class LocalCommitTest {
  private static final TxOptions PATIENT = TxOptions.defaults().timeout(Duration.ofMinutes(10)).idleTimeout(Duration.ofMinutes(10));
  /** Replaces the next COMMIT of the shop. */
  private static final AtomicReference<ThrowingConsumer<Connection>> NEXT_COMMIT = new AtomicReference<>();
  private static final AtomicInteger OPEN_CONNECTIONS = new AtomicInteger();

  private static Servers servers;
  private static Postgres bank;
  private static HikariDataSource bankPool;
  private static Listener listener;
  private static Registration registration;
  private static ConfigurableApplicationContext context;
  private static Assent assent;
  private static LocalCommits commits;
  private static ReserveFirstTemplate reserveFirst;
  private static Checkout checkout;

  record Debit(int account, long amount) {}

  record Receipt(long order) {}

  @Entity(name = "purchase")
  static class Purchase {
    @Id
    long id;
    long price;
    String charge;

    Purchase() {}

    Purchase(long id, long price) {
      this.id = id;
      this.price = price;
    }
  }

  @Entity(name = "shelf")
  static class Shelf {
    @Id
    long id;
    @Version
    long version;
  }

  @EnableAutoConfiguration
  static class Checkout {
    @PersistenceContext
    private EntityManager entities;

    @Transactional(rollbackFor = Exception.class)
    public void place(long id, int account, long price) {
      entities.persist(new Purchase(id, price));
      commits.add(TxOptions.defaults().idempotencyKey("purchase/" + id),
          Operation.of("bank", new Debit(account, price)),
          Operation.action("bank", "receipt", new Receipt(id)).afterCommit());
    }

    public void placeCharged(long id, String card, long price) {
      reserveFirst.executeWithoutResult(TxOptions.defaults().idempotencyKey("purchase/" + id),
          List.of(Operation.action("bank", "charge", card)), (status, reserved) -> {
            Purchase purchase = new Purchase(id, price);
            purchase.charge = reserved.branches().get(0).results().get(0).toString();
            entities.persist(purchase);
          });
    }

    @Transactional
    public void run(Runnable work) {
      work.run();
    }

    @Transactional
    public void runWithRetry(Runnable work) {
      work.run();
    }

    @AssentTransactional
    public void runInOwnBranch(Runnable work) {
      work.run();
    }

    @Bean
    static DataSource source() {
      return new DriverManagerDataSource(servers.database.jdbcUrl()) {
        @Override
        public Connection getConnection() throws SQLException {
          ProxyFactory proxy = new ProxyFactory(super.getConnection());
          OPEN_CONNECTIONS.incrementAndGet();
          proxy.addAdvice((MethodInterceptor) call -> {
            if (call.getMethod().getName().equals("close")) {
              OPEN_CONNECTIONS.decrementAndGet();
            }
            if (!call.getMethod().getName().equals("commit") || NEXT_COMMIT.get() == null) {
              return call.proceed();
            }
            NEXT_COMMIT.getAndSet(null).accept((Connection) call.getThis());
            return null;
          });
          return (Connection) proxy.getProxy();
        }
      };
    }
  }

  /** Has the usual order of an aspect that must surround the transaction. */
  @Aspect
  @Order(Ordered.LOWEST_PRECEDENCE - 1)
  static class Retry {
    @Around("execution(* io.github.assenttx.integration..*.runWithRetry(..))")
    Object once(ProceedingJoinPoint call) throws Throwable {
      try {
        return call.proceed();
      } catch (DataAccessException | TransactionException e) {
        return call.proceed();
      }
    }
  }

  /** The two ways to place an order. */
  enum Way {
    SPRING, JDBC;

    void place(TxOptions options, long price) throws SQLException {
      if (this == SPRING) {
        checkout.run(() -> {
          context.getBean(EntityManager.class).persist(new Purchase(System.nanoTime(), price));
          commits.add(options, debit(price));
        });
        return;
      }
      try (Connection connection = context.getBean(DataSource.class).getConnection()) {
        connection.setAutoCommit(false);
        Postgres.update(connection, "INSERT INTO purchase VALUES (?, ?)", System.nanoTime(), price);
        try {
          assent.commit("shop-db", connection, options, List.of(debit(price)));
        } finally {
          connection.setAutoCommit(true); // would commit whatever is left open
        }
      }
    }
  }

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("CREATE TABLE purchase (id bigint PRIMARY KEY, price bigint, charge text UNIQUE DEFERRABLE INITIALLY DEFERRED);"
        + "CREATE TABLE shelf (id bigint PRIMARY KEY, version bigint); INSERT INTO shelf VALUES (1, 0)");
    bank = servers.createDatabase("CREATE TABLE debit (amount bigint CHECK (amount < 1000)); CREATE TABLE receipt (id bigint)");
    bankPool = bank.pool(4);
    Participant participant = Participant.builder("bank", Database.of(bankPool))
        .operation("debit", Debit.class, (call, debit) -> Postgres.update(call.db(), "INSERT INTO debit VALUES (?)", debit.amount()))
        .actionWithResult("charge", String.class, (call, card) -> {
          if (card.equals("stolen")) {
            throw Refusal.withCode("declined", "card declined");
          }
          return "charge-1";
        })
        .undo("charge", String.class, (call, card) -> {})
        .action("receipt", Receipt.class, (call, receipt) -> Postgres.update(call.db(), "INSERT INTO receipt VALUES (?)", receipt.order()))
        .build();
    listener = participant.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
    registration = participant.register(servers.coordinator.client().build(), listener.url());
    context = withJpa();
    assent = context.getBean(Assent.class);
    commits = context.getBean(LocalCommits.class);
    reserveFirst = context.getBean(ReserveFirstTemplate.class);
    checkout = context.getBean(Checkout.class);
  }

  private static ConfigurableApplicationContext withJpa(String... settings) {
    return new SpringApplicationBuilder(Checkout.class, InterruptingClient.class, Retry.class).bannerMode(Banner.Mode.OFF)
        .web(WebApplicationType.NONE).properties(settings).properties("logging.level.root=error", "spring.flyway.enabled=false",
            "assent.endpoints=" + servers.coordinator.url(), "assent.decided-by=shop-db", "assent.own=shop-db").run();
  }

  @AfterAll
  static void stop() throws Exception {
    for (AutoCloseable resource : new AutoCloseable[] {context, registration, listener, bankPool, servers}) {
      if (resource != null) {
        resource.close();
      }
    }
  }

  @BeforeEach
  void clear() throws SQLException {
    servers.database.query("DELETE FROM purchase");
    bank.query("DELETE FROM debit");
  }

  private static Operation debit(long amount) {
    return Operation.of("bank", new Debit(1, amount));
  }

  private static void buy(long price) {
    context.getBean(JdbcTemplate.class).update("INSERT INTO purchase VALUES (?, ?)", price, price);
    commits.add(PATIENT, debit(price));
  }

  /** Asserts that both databases have exactly these amounts, and that nothing waits for a timeout. */
  private static void audit(String... amounts) throws Exception {
    Await.equal(List.of(), () -> bank.query("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"));
    assertEquals(List.of(amounts), servers.database.query("SELECT price FROM purchase ORDER BY 1"));
    assertEquals(List.of(amounts), bank.query("SELECT amount FROM debit ORDER BY 1"));
  }

  private static String placeOnce(long id, int account, long price) {
    try {
      checkout.place(id, account, price);
      return "placed";
    } catch (DataIntegrityViolationException e) {
      if (assent.outcome("purchase/" + id).state() == KeyOutcome.State.COMMITTED) {
        return "already placed";
      }
      throw e;
    }
  }

  private static void charge(String card) {
    checkout.run(() -> {
      Purchase purchase = context.getBean(EntityManager.class).merge(new Purchase(1, 0));
      commits.add(Operation.action("bank", "charge", card));
      commits.beforeCommit(transaction -> purchase.charge = transaction.branches().get(0).results().get(0).toString());
    });
  }

  @Test
  void callbackStoresAResultAndARefusalHasItsCode() throws Exception {
    AbortedException refused = assertThrows(AbortedException.class, () -> charge("stolen"));
    assertEquals("declined", refused.code());
    assertEquals("declined", assent.refusalCode(refused.id()));
    assertThrows(AbortedException.class,
        () -> assent.submit(PATIENT.idempotencyKey("stolen"), List.of(Operation.action("bank", "charge", "stolen"))));
    assertEquals("declined", assent.outcome("stolen").refusalCode());
    charge("valid");
    assertEquals(List.of("\"charge-1\""), servers.database.query("SELECT charge FROM purchase"));
  }

  @Test
  void orderThatReturnsEarlyIsPaidOnce() throws Exception {
    Assent early = servers.coordinator.client().returnEarly(true).build();
    TxOptions options = PATIENT.idempotencyKey("early");
    try (Connection connection = context.getBean(DataSource.class).getConnection()) {
      connection.setAutoCommit(false);
      Postgres.update(connection, "INSERT INTO purchase VALUES (1, 7)");
      assertEquals("committing", early.commit("shop-db", connection, options, List.of(debit(7))).state());
      Postgres.update(connection, "INSERT INTO purchase VALUES (2, 7)");
      assertThrows(ReplayedException.class, () -> early.commit("shop-db", connection, options, List.of(debit(7))));
    } finally {
      early.close();
    }
    audit("7");
  }

  @Test
  void deferredConstraintFailsBeforeTheSubmission() throws Exception {
    assertThrows(DataIntegrityViolationException.class, () -> checkout.run(() -> {
      context.getBean(JdbcTemplate.class).update("INSERT INTO purchase VALUES (1, 1, 'same'), (2, 2, 'same')");
      commits.add(PATIENT, debit(1000)); // which the bank would refuse
    }));
    audit();
  }

  @Test
  void undeclaredExceptionOfALateHookRollsBack() throws Exception {
    assertThrows(UndeclaredThrowableException.class, () -> checkout.run(() -> {
      buy(1);
      commits.beforeCommit(ready -> TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void beforeCommit(boolean readOnly) {
          throw Undeclared.raise(new IOException());
        }
      }));
    }));
    audit();
  }

  /** Spring rolls back after neither exception, and its cleanup turns autocommit on. */
  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void anyExceptionOfAHookRollsBack(boolean sharesConnection) throws Exception {
    DataSource source = context.getBean(DataSource.class);
    try (ConfigurableApplicationContext plain = withJdbc(source, "shop-db", servers.coordinator.url());
        Connection shared = source.getConnection()) {
      if (sharesConnection) {
        TransactionSynchronizationManager.bindResource(source, new ConnectionHolder(shared));
      }
      TransactionTemplate local = new TransactionTemplate(plain.getBean(PlatformTransactionManager.class));
      for (Exception failure : List.of(new IOException(), new UnexpectedRollbackException("of an inner transaction"))) {
        assertThrows(failure.getClass(), () -> local.executeWithoutResult(status -> {
          buy(1);
          TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void beforeCommit(boolean readOnly) {
              throw Undeclared.raise(failure);
            }
          });
        }));
      }
      local.executeWithoutResult(status -> buy(2));
    } finally {
      TransactionSynchronizationManager.unbindResourceIfPossible(source);
    }
    audit("2");
  }

  @Test
  void forcedVersionIncrementPrecedesTheSubmission() throws Exception {
    checkout.run(() -> {
      context.getBean(EntityManager.class).find(Shelf.class, 1, LockModeType.OPTIMISTIC_FORCE_INCREMENT);
      commits.add(PATIENT, Operation.action("bank", "charge", "valid"));
    });
    assertEquals(List.of("1"), servers.database.query("SELECT version FROM shelf"));
  }

  @Test
  void plainSavepointUnderJpaDropsItsOperations() throws Exception {
    checkout.run(() -> {
      buy(1);
      context.getBean(JdbcTemplate.class).execute("SAVEPOINT s");
      buy(2);
      context.getBean(JdbcTemplate.class).execute("ROLLBACK TO s");
    });
    audit("1");
  }

  @Test
  void failFastHoldsNoConnectionDuringTheCheckEvenWithOpenInViewAndHooks() throws Exception {
    List<Integer> held = new ArrayList<>();
    List<Integer> seenByHooks = new ArrayList<>();
    try (ConfigurableApplicationContext hurried = withJpa("assent.fail-fast=true")) {
      hurried.getBean(InterruptingClient.class).observer = request -> {
        if (request.uri().getPath().endsWith("/commit")) {
          held.add(OPEN_CONNECTIONS.get());
        }
      };
      JdbcTemplate sql = hurried.getBean(JdbcTemplate.class);
      LongConsumer order = price -> {
        sql.update("INSERT INTO purchase VALUES (?, ?)", price, price);
        hurried.getBean(LocalCommits.class).add(PATIENT, debit(price));
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            seenByHooks.add(sql.queryForObject("SELECT count(*) FROM purchase", Integer.class));
          }
        });
      };
      TransactionTemplate template = new TransactionTemplate(hurried.getBean(PlatformTransactionManager.class));
      template.setIsolationLevel(TransactionDefinition.ISOLATION_REPEATABLE_READ);
      template.executeWithoutResult(status -> order.accept(1));

      EntityManagerFactory factory = hurried.getBean(EntityManagerFactory.class);
      try (EntityManager view = factory.createEntityManager()) {
        TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(view));
        hurried.getBean(Checkout.class).run(() -> order.accept(2));
        assertEquals(2, view.createQuery("FROM purchase", Purchase.class).getResultList().size());
      } finally {
        TransactionSynchronizationManager.unbindResourceIfPossible(factory);
      }
    }
    assertEquals(List.of(0), held.stream().distinct().toList());
    assertEquals(List.of(1, 2), seenByHooks);
    assertEquals(0, OPEN_CONNECTIONS.get());
    audit("1", "2");
  }

  @Test
  void reservingFirstHoldsNoConnectionDuringItsRequestsEvenWithOpenInView() throws Exception {
    List<Integer> held = new ArrayList<>();
    InterruptingClient http = context.getBean(InterruptingClient.class);
    EntityManagerFactory factory = context.getBean(EntityManagerFactory.class);
    try (EntityManager view = factory.createEntityManager()) {
      TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(view));
      Shelf shelf = view.find(Shelf.class, 1);
      assertEquals(1, OPEN_CONNECTIONS.get());
      http.observer = request -> held.add(OPEN_CONNECTIONS.get());
      reserveFirst.executeWithoutResult(PATIENT, List.of(debit(1)),
          (status, reserved) -> checkout.run(() -> context.getBean(EntityManager.class).persist(new Purchase(1, 1))));
      assertTrue(view.contains(shelf));
      assertEquals(1, view.createQuery("FROM purchase", Purchase.class).getResultList().size());
    } finally {
      http.observer = request -> {};
      TransactionSynchronizationManager.unbindResourceIfPossible(factory);
    }
    assertEquals(List.of(0), held.stream().distinct().toList());
    audit("1");
  }

  @Test
  void reservingFirstReportsTheTrueOutcomeOfAFailedCommit() throws Exception {
    DataSource source = context.getBean(DataSource.class);
    NEXT_COMMIT.set(connection -> {
      throw new SQLException("the network is down", "08006");
    });
    failure(SQLException.class, "the network is down", () -> assent.reserveFirst("shop-db", source, PATIENT, List.of(debit(1)),
        (db, reserved) -> Postgres.update(db, "INSERT INTO purchase VALUES (1, 1)")));
    NEXT_COMMIT.set(connection -> {
      connection.commit();
      throw new SQLException("the network is down", "08006");
    });
    failure(OutcomeUnknownException.class, "has committed", () -> reserveFirst.executeWithoutResult(PATIENT, List.of(debit(2)),
        (status, reserved) -> context.getBean(EntityManager.class).persist(new Purchase(2, 2))));
    audit("2");
  }

  @Test
  void examplesOfTheGuideReserveFirst() throws Exception {
    checkout.placeCharged(5, "valid", 70);
    assertThrows(ReplayedException.class, () -> checkout.placeCharged(5, "valid", 70));
    assertEquals(List.of("\"charge-1\""), servers.database.query("DELETE FROM purchase RETURNING charge"));
    DataSource dataSource = context.getBean(DataSource.class);
    TxOptions options = TxOptions.defaults().idempotencyKey("purchase/4");
    assent.reserveFirst("shop-db", dataSource, options, List.of(Operation.of("bank", new Debit(1, 20))), (db, reserved) -> {
      try (PreparedStatement insert = db.prepareStatement("INSERT INTO purchase VALUES (4, 20)")) {
        return insert.executeUpdate();
      }
    });
    audit("20");
  }

  @Test
  void retryAspectDoesNotRepeatACommitWhoseResponseIsLost() throws Exception {
    NEXT_COMMIT.set(connection -> {
      connection.commit();
      throw new SQLException("the network is down", "08006");
    });
    AtomicInteger price = new AtomicInteger();
    failure(OutcomeUnknownException.class, "has committed", () -> checkout.runWithRetry(() -> buy(price.incrementAndGet())));
    audit("1");
  }

  @Test
  void examplesOfTheGuideCommit() throws Exception {
    assertEquals("placed", placeOnce(1, 1, 70));
    assertEquals("already placed", placeOnce(1, 1, 70));
    assertEquals(KeyOutcome.State.NO_RECORD, assent.outcome("purchase/ä +&2").state());
    DataSource dataSource = context.getBean(DataSource.class);
    int rows = assent.commit("shop-db", dataSource, (db, operations) -> {
      operations.add(TxOptions.defaults().idempotencyKey("purchase/3"), Operation.of("bank", new Debit(1, 20)));
      try (PreparedStatement insert = db.prepareStatement("INSERT INTO purchase VALUES (3, 20)")) {
        return insert.executeUpdate();
      }
    });
    assertEquals(1, rows);
    try (Connection connection = context.getBean(DataSource.class).getConnection()) {
      connection.setAutoCommit(false);
      try (PreparedStatement insert = connection.prepareStatement("INSERT INTO purchase VALUES (2, 30)")) {
        insert.executeUpdate();
      }
      assent.commit("shop-db", connection, Operation.of("bank", new Debit(1, 30)));
    }
    audit("20", "30", "70");
    Await.equal(List.of("1"), () -> bank.query("SELECT id FROM receipt"));
  }

  @Test
  void exampleWithADatabaseForEachTenantCommits() throws Exception {
    String tenant = "acme";
    Map<String, String> agents = Map.of(tenant, "shop-db");
    Map<String, DataSource> pools = Map.of(tenant, context.getBean(DataSource.class));
    assent.commit(agents.get(tenant), pools.get(tenant), (db, operations) -> {
      JdbcTemplate jdbc = new JdbcTemplate(new SingleConnectionDataSource(db, true));
      operations.add(Operation.of("bank", Map.of("op", "debit", "account", 1, "amount", 20)));
      return jdbc.update("INSERT INTO purchase VALUES (?, ?)", 5, 20);
    });
    audit("20");
  }

  @ParameterizedTest
  @EnumSource
  void refusalRollsBackTheLocalWork(Way way) throws Exception {
    assertFalse(failure(AbortedException.class, "VOTED_NO", () -> way.place(PATIENT, 1000)).isRetryable());
    audit();
  }

  @ParameterizedTest
  @EnumSource
  void orderThatIsInterruptedAtAnyStepCommitsOnceWhenRetried(Way way) throws Exception {
    InterruptingClient http = context.getBean(InterruptingClient.class);
    for (int steps = 0; steps < 4; steps++) {
      long price = steps;
      TxOptions keyed = PATIENT.idempotencyKey(way + "/" + steps);
      http.interruptAfter(steps);
      AssentException failure = assertThrows(AssentException.class, () -> way.place(keyed, price));
      http.disarm();
      assertTrue(Thread.interrupted());
      if (failure instanceof OutcomeUnknownException) {
        assertThrows(ReplayedException.class, () -> way.place(keyed, price));
      } else {
        way.place(keyed, price);
      }
    }
    audit("0", "1", "2", "3");
  }

  @ParameterizedTest
  @EnumSource
  void commitThatWasNotSentAborts(Way way) throws Exception {
    NEXT_COMMIT.set(connection -> {
      throw new SQLException("the network is down", "08006");
    });
    Exception failure = assertThrows(Exception.class, () -> way.place(PATIENT, 1));
    assertEquals("the network is down", NestedExceptionUtils.getMostSpecificCause(failure).getMessage());
    audit();
  }

  @Test
  void commitWhoseResponseIsLostIsNotReportedAsARollback() throws Exception {
    ThrowingConsumer<Connection> loseResponse = connection -> {
      connection.commit();
      throw new SQLException("the network is down", "08006");
    };
    NEXT_COMMIT.set(loseResponse);
    Way.JDBC.place(PATIENT, 1);
    NEXT_COMMIT.set(loseResponse);
    failure(OutcomeUnknownException.class, "has committed", () -> Way.SPRING.place(PATIENT, 2));
    audit("1", "2");
  }

  @ParameterizedTest
  @EnumSource
  void commitThatTheDatabaseLosesIsADistinctError(Way way) throws Exception {
    NEXT_COMMIT.set(Connection::rollback);
    failure(LocalCommitLostException.class, "CHECK_REFUSED", () -> way.place(PATIENT, 1));
    audit();
  }

  @Test
  void operationsFollowSavepointsAndSeparateTransactions() throws Exception {
    PlatformTransactionManager manager = context.getBean(PlatformTransactionManager.class);
    TransactionTemplate separate = new TransactionTemplate(manager);
    separate.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
    new TransactionTemplate(manager).executeWithoutResult(status -> {
      checkout.run(() -> buy(1));
      separate.executeWithoutResult(inner -> buy(2));
      status.setRollbackOnly();
    });

    // JPA has no savepoints.
    try (ConfigurableApplicationContext plain = withJdbc(context.getBean(DataSource.class), "shop-db", servers.coordinator.url())) {
      TransactionTemplate nested = new TransactionTemplate(plain.getBean(PlatformTransactionManager.class));
      nested.setPropagationBehavior(TransactionDefinition.PROPAGATION_NESTED);
      nested.executeWithoutResult(status -> {
        nested.executeWithoutResult(inner -> buy(3));
        nested.executeWithoutResult(inner -> {
          buy(4);
          inner.setRollbackOnly();
        });
        buy(5);
      });
    }
    audit("2", "3", "5");
  }

  /** Starts an application with local commits, but without JPA and own branches. */
  static ConfigurableApplicationContext withJdbc(DataSource source, String service, String coordinator) {
    return withJdbc(source, service, coordinator, Map.of());
  }

  static ConfigurableApplicationContext withJdbc(DataSource source, String service, String coordinator, Map<String, Object> more) {
    Map<String, Object> settings = new HashMap<>(more);
    settings.putAll(Map.of("assent.decided-by", service, "assent.endpoints", coordinator));
    AnnotationConfigApplicationContext plain = new AnnotationConfigApplicationContext();
    plain.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", settings));
    plain.getBeanFactory().registerSingleton("source", source);
    plain.getBeanFactory().registerSingleton("manager", new JdbcTransactionManager(source));
    plain.register(AssentAutoConfiguration.class);
    plain.refresh();
    return plain;
  }

  @Test
  void hookCanAddOperationsOnlyBeforeTheCommit() throws Exception {
    TransactionSynchronization hook = new TransactionSynchronization() {
      @Override
      public void beforeCommit(boolean readOnly) {
        buy(1);
      }

      @Override
      public void afterCommit() {
        failure(IllegalStateException.class, "open", () -> commits.add(debit(2)));
      }
    };
    checkout.run(() -> TransactionSynchronizationManager.registerSynchronization(hook));
    audit("1");
  }

  @Test
  void commitThatIsRepeatedWithoutItsWorkPaysNothing() throws Exception {
    try (Connection connection = context.getBean(DataSource.class).getConnection()) {
      connection.setAutoCommit(false);
      Postgres.update(connection, "INSERT INTO purchase VALUES (1, 1)");
      assertThrows(AbortedException.class, () -> assent.commit("shop-db", connection, PATIENT, List.of(debit(1000))));
      failure(SQLException.class, "written nothing", () -> assent.commit("shop-db", connection, PATIENT, List.of(debit(1))));
    }
    audit();
  }

  @Test
  void misuseNamesItsCauseAndCommitsNothing() throws Exception {
    failure(IllegalStateException.class, "@Transactional", () -> commits.add(debit(1)));
    failure(IllegalStateException.class, "Tx.current()", () -> checkout.runInOwnBranch(() -> buy(1)));
    failure(IllegalStateException.class, "already has options", () -> checkout.run(() -> {
      buy(1);
      commits.add(TxOptions.defaults(), debit(1));
    }));
    failure(IllegalArgumentException.class, "idempotency key", () -> Way.JDBC.place(PATIENT.id(assent.newId()), 1));
    try (Connection wrong = bankPool.getConnection()) {
      failure(IllegalStateException.class, "autocommit", () -> assent.commit("shop-db", wrong, debit(1)));
      wrong.setAutoCommit(false);
      failure(SQLException.class, "uses this database", () -> assent.commit("shop-db", wrong, PATIENT, List.of(debit(1))));
      failure(RejectedException.class, "CANNOT_DECIDE",
          () -> assent.commit("bank", wrong, Operation.action("bank", "receipt", new Receipt(9))));
    }
    audit();
  }
}
