package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.Json;
import io.github.assenttx.KeyOutcome;
import io.github.assenttx.Operation;
import io.github.assenttx.Operations;
import io.github.assenttx.Recorder;
import io.github.assenttx.Refusal;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentCustomizer;
import io.github.assenttx.spring.LocalCommits;
import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.UUID;
import java.util.function.Function;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.MapPropertySource;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** An operation is submitted if and only if the work around it survives. A {@link Recorder} stands in for the coordinator. */
@Timeout(300)
class SavepointsTest {
  static final String POSTGRES = "ASSENT_TEST_DSN";
  static final String MARIADB = "ASSENT_TEST_MARIADB_DSN";
  private static final int PROGRAMS = 60;

  interface Work {
    void run(Session session) throws SQLException;
  }

  static class Recording {
    @Bean
    AssentCustomizer recording(Recorder recorder) {
      return builder -> builder.recorder(recorder);
    }
  }

  /** One application, with Spring or with plain JDBC. */
  private static final class Shop implements AutoCloseable {
    final String table = "java_line_" + UUID.randomUUID().toString().substring(0, 8);
    final Recorder recorder = new Recorder();
    final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    final HikariDataSource pool;
    final PlatformTransactionManager manager;
    final boolean spring;

    Shop(String server, boolean spring, boolean track) {
      this(server, spring, Map.of("assent.track-savepoints", track), JdbcTransactionManager::new);
    }

    Shop(String server, boolean spring, Map<String, Object> settings, Function<DataSource, PlatformTransactionManager> managerOf) {
      this.spring = spring;
      pool = Postgres.fromVariable(server).pool(4);
      manager = managerOf.apply(pool);
      new JdbcTemplate(pool).execute("CREATE TABLE " + table + " (n int PRIMARY KEY)");
      context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("service", Map.of("assent.decided-by", "shop-db")));
      context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", settings));
      context.getBeanFactory().registerSingleton("source", pool);
      context.getBeanFactory().registerSingleton("manager", manager);
      context.registerBean(Recorder.class, () -> recorder);
      context.register(Recording.class, AssentAutoConfiguration.class);
      context.refresh();
    }

    void commit(Work work) throws SQLException {
      if (spring) {
        inSpring(TransactionDefinition.PROPAGATION_REQUIRED, work);
        return;
      }
      context.getBean(Assent.class).commit("shop-db", pool, (db, operations) -> {
        work.run(new Session(this, db, null));
        return null;
      });
    }

    void inSpring(int propagation, Work work) {
      TransactionTemplate template = new TransactionTemplate(manager);
      template.setPropagationBehavior(propagation);
      template.executeWithoutResult(status -> {
        try {
          work.run(new Session(this, DataSourceUtils.getConnection(pool), status));
        } catch (SQLException e) {
          throw new IllegalStateException(e);
        }
      });
    }

    /** Asserts that the rows match the operations, and returns them. */
    List<Integer> audit() {
      assertEquals(stored(), paid().stream().sorted().toList());
      return stored();
    }

    List<Integer> stored() {
      return new JdbcTemplate(pool).queryForList("SELECT n FROM " + table + " ORDER BY n", Integer.class);
    }

    List<Integer> paid() {
      return recorder.submissions().stream().flatMap(submission -> submission.operations().stream())
          .map(operation -> Integer.valueOf(operation.payload().toString())).toList();
    }

    @Override
    public void close() {
      new JdbcTemplate(pool).execute("DROP TABLE " + table);
      context.close();
      pool.close();
    }
  }

  /** One transaction. It has a status only with Spring. */
  private record Session(Shop shop, Connection db, TransactionStatus status) {
    void sql(String statement) throws SQLException {
      Postgres.update(db, statement);
    }

    void add(int n) throws SQLException {
      insert(n);
      pay(n);
    }

    void insert(int n) throws SQLException {
      sql("INSERT INTO " + shop.table + " VALUES (" + n + ")");
    }

    void pay(int n) throws SQLException {
      if (shop.spring) {
        shop.context.getBean(LocalCommits.class).add(Operation.of("bank", n));
      } else {
        Operations.current().add(Operation.of("bank", n));
      }
    }

    void beforeCommit(Operations.Callback callback) throws SQLException {
      if (shop.spring) {
        shop.context.getBean(LocalCommits.class).beforeCommit(callback);
      } else {
        Operations.current().beforeCommit(callback);
      }
    }

    /** Runs a scenario's steps up to the end of the nested transaction, and returns whether that is to be undone. */
    boolean perform(Iterator<String> steps) throws SQLException {
      while (steps.hasNext()) {
        String step = steps.next().replace("FROM line", "FROM " + shop.table);
        String rest = step.substring(step.indexOf(' ') + 1);
        switch (step.split(" ")[0]) {
          case "keep", "undo" -> {
            return step.equals("undo");
          }
          case "nest" -> nest(steps);
          case "add" -> {
            for (int n : Scenario.numbers(rest)) {
              add(n);
            }
          }
          case "insert" -> insert(Integer.parseInt(rest));
          case "pay" -> pay(Integer.parseInt(rest));
          case "fail" -> attempt("SELECT missing");
          case "callback" -> beforeCommit(transaction -> attempt(rest));
          case "hidden" -> sql(rest);
          default -> sql(step);
        }
      }
      return false;
    }

    /** JPA has no nested transactions. */
    private void nest(Iterator<String> steps) throws SQLException {
      if (shop.spring && shop.manager instanceof JdbcTransactionManager) {
        shop.inSpring(TransactionDefinition.PROPAGATION_NESTED, inner -> {
          if (inner.perform(steps)) {
            inner.status.setRollbackOnly();
          }
        });
        return;
      }
      Savepoint savepoint = db.setSavepoint();
      if (perform(steps)) {
        db.rollback(savepoint);
      }
      db.releaseSavepoint(savepoint);
    }

    private boolean attempt(String statement) {
      try {
        sql(statement);
        return true;
      } catch (SQLException ignored) {
        return false;
      }
    }
  }

  /** A random program. Its rows have the numbers from 1000 times its seed on. */
  private static final class Program {
    private final Random random;
    private final boolean plainSql;
    private int next;

    Program(int seed, boolean plainSql) {
      this.random = new Random(seed * 0x9e3779b97f4a7c15L);
      this.plainSql = plainSql;
      this.next = 1000 * seed;
    }

    void block(Session session, int depth) throws SQLException {
      for (int steps = 1 + random.nextInt(3); steps > 0; steps--) {
        if (depth == 0 || random.nextBoolean()) {
          session.add(next++);
        } else {
          savepoint(session, inner -> block(inner, depth - 1), random.nextBoolean(), random.nextBoolean());
        }
      }
    }

    private void savepoint(Session session, Work body, boolean fails, boolean releases) throws SQLException {
      int form = random.nextInt(plainSql ? 3 : 2);
      if (form == 2) {
        String name = "plain_" + next++;
        session.sql("SAVEPOINT " + name);
        body.run(session);
        session.sql(fails ? "ROLLBACK TO SAVEPOINT " + name : "RELEASE SAVEPOINT " + name);
      } else if (!session.shop.spring) {
        Savepoint savepoint = session.db.setSavepoint();
        body.run(session);
        if (fails) {
          session.db.rollback(savepoint);
        }
        if (releases) {
          session.db.releaseSavepoint(savepoint);
        }
      } else if (form == 1) {
        Object savepoint = session.status.createSavepoint();
        body.run(session);
        if (fails) {
          session.status.rollbackToSavepoint(savepoint);
        }
        if (releases) {
          session.status.releaseSavepoint(savepoint);
        }
      } else {
        session.shop.inSpring(TransactionDefinition.PROPAGATION_NESTED, inner -> {
          body.run(inner);
          if (fails) {
            inner.status.setRollbackOnly();
          }
        });
      }
    }
  }

  @ParameterizedTest
  @CsvSource({POSTGRES + ",true", POSTGRES + ",false", MARIADB + ",true", MARIADB + ",false"})
  void concurrentRandomProgramsCommitExactlyTheOperationsOfTheirRows(String server, boolean spring) {
    try (Shop shop = new Shop(server, spring, true)) {
      long refused = IntStream.rangeClosed(1, PROGRAMS).parallel().filter(seed -> {
        boolean plainSql = seed % 2 == 0;
        try {
          shop.commit(session -> new Program(seed, plainSql).block(session, 3));
          return false;
        } catch (SQLException | DataAccessException e) {
          assertTrue(server.equals(MARIADB) && plainSql && e.getMessage().contains("cannot tell"), "seed " + seed + ": " + e);
          return true;
        }
      }).count();
      assertTrue(refused < PROGRAMS / 3, refused + " programs were refused");
      assertTrue(shop.audit().size() > PROGRAMS / 2);
    }
  }

  @ParameterizedTest
  @CsvSource({POSTGRES + ",jdbc", POSTGRES + ",spring", POSTGRES + ",jpa", MARIADB + ",jdbc", MARIADB + ",spring", MARIADB + ",jpa"})
  void sharedScenarios(String server, String adapter) throws IOException {
    try (Shop shop = new Shop(server, !adapter.equals("jdbc"), Map.of(), manager(server, adapter.equals("jpa")))) {
      List<Scenario> scenarios = Scenario.select("savepoints.txt", server.equals(POSTGRES) ? "postgres" : "mysql");
      assertAll(scenarios.stream().map(scenario -> () -> check(shop, scenario)));
    }
  }

  private static void check(Shop shop, Scenario scenario) {
    new JdbcTemplate(shop.pool).execute("DELETE FROM " + shop.table);
    int earlier = shop.paid().size();
    String outcome = "stored";
    try {
      shop.commit(session -> session.perform(scenario.steps().iterator()));
    } catch (SQLException | RuntimeException e) {
      outcome = sqlState(e).equals("AS011") ? "rejected" : "failed";
    }
    assertEquals(scenario.outcome(), outcome, scenario.name());
    assertEquals(scenario.rows(), shop.paid().stream().skip(earlier).sorted().toList(), scenario.name());
    if (!scenario.commitsEarly()) {
      assertEquals(scenario.rows(), shop.stored(), scenario.name());
    }
  }

  static String sqlState(Throwable failure) {
    if (failure instanceof TransactionSystemException rollback && rollback.getApplicationException() != null) {
      return sqlState(rollback.getApplicationException());
    }
    if (failure instanceof SQLException sql) {
      return String.valueOf(sql.getSQLState());
    }
    return failure.getCause() == null ? fail(failure) : sqlState(failure.getCause());
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void callbackCannotAddAnOperation(boolean spring) throws SQLException {
    try (Shop shop = new Shop(POSTGRES, spring, true)) {
      failure(IllegalStateException.class, "already submitted", () -> shop.commit(session -> {
        session.add(1);
        session.beforeCommit(transaction -> assertThrows(IllegalStateException.class, () -> session.add(2)));
      }));
      assertEquals(List.of(), shop.audit());
    }
  }

  @Test
  void functionCannotCommit() throws SQLException {
    try (Shop shop = new Shop(POSTGRES, false, true)) {
      failure(SQLException.class, "must not commit", () -> shop.commit(session -> {
        session.add(1);
        assertThrows(SQLException.class, session.db::commit);
      }));
      assertEquals(List.of(), shop.audit());
      failure(IllegalStateException.class, "no open local commit", Operations::current);
    }
  }

  @ParameterizedTest
  @CsvSource({POSTGRES + ",true", POSTGRES + ",false", MARIADB + ",true", MARIADB + ",false"})
  void jdbcSavepointForEachItemKeepsTheOthers(String server, boolean spring) throws SQLException {
    try (Shop shop = new Shop(server, spring, true)) {
      shop.commit(SavepointsTest::addItemsWithADuplicate);
      assertEquals(List.of(1, 2), shop.audit());
    }
  }

  private static void addItemsWithADuplicate(Session session) throws SQLException {
    for (int item : List.of(1, 1, 2)) {
      Savepoint savepoint = session.db.setSavepoint();
      try {
        session.add(item);
        session.db.releaseSavepoint(savepoint);
      } catch (SQLException duplicate) {
        session.db.rollback(savepoint);
      }
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void wrappedConnectionIsSuspendedAndReleasedLikeAnyOther(boolean jpa) {
    try (Shop shop = new Shop(MARIADB, true, Map.of("assent.fail-fast", true), manager(MARIADB, jpa))) {
      JdbcTemplate sql = new JdbcTemplate(shop.pool);
      TransactionTemplate template = new TransactionTemplate(shop.manager);
      List<Integer> held = new ArrayList<>();
      template.executeWithoutResult(status -> {
        shop.inSpring(TransactionDefinition.PROPAGATION_REQUIRES_NEW, session -> session.add(3));
        sql.execute((Connection db) -> {
          addItemsWithADuplicate(new Session(shop, db, status));
          return null;
        });
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            held.add(shop.pool.getHikariPoolMXBean().getActiveConnections());
            sql.execute("SELECT 1");
          }
        });
      });
      assertThrows(UnexpectedRollbackException.class, () -> template.executeWithoutResult(status ->
          shop.inSpring(TransactionDefinition.PROPAGATION_REQUIRED, session -> {
            session.add(4);
            session.status.setRollbackOnly();
          })));
      held.add(shop.pool.getHikariPoolMXBean().getActiveConnections());
      assertEquals(List.of(0, 0), held);
      assertEquals(List.of(1, 2, 3), shop.audit());
    }
  }

  static Function<DataSource, PlatformTransactionManager> manager(String server, boolean jpa) {
    return jpa ? source -> jpa(source, server.equals(POSTGRES) ? "PostgreSQLDialect" : "MariaDBDialect") : JdbcTransactionManager::new;
  }

  private static PlatformTransactionManager jpa(DataSource source, String dialect) {
    LocalContainerEntityManagerFactoryBean factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(source);
    factory.setManagedTypes(PersistenceManagedTypes.of());
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setJpaPropertyMap(
        Map.of("hibernate.dialect", "org.hibernate.dialect." + dialect, "hibernate.boot.allow_jdbc_metadata_access", false));
    factory.afterPropertiesSet();
    return new JpaTransactionManager(factory.getObject());
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void deferredConstraintIsCheckedBeforeTheSubmissionUnlessThatIsTurnedOff(boolean late) throws SQLException {
    try (Shop shop = new Shop(POSTGRES, true, Map.of("assent.late-constraints", late), JdbcTransactionManager::new)) {
      new JdbcTemplate(shop.pool).execute("ALTER TABLE " + shop.table + " ADD tag int DEFAULT 0 UNIQUE DEFERRABLE INITIALLY DEFERRED");
      Work satisfiedLate = session -> {
        session.add(1);
        session.add(2);
        session.beforeCommit(transaction -> session.sql("UPDATE " + shop.table + " SET tag = n"));
      };
      if (late) {
        shop.commit(satisfiedLate);
      } else {
        assertThrows(DataAccessException.class, () -> shop.commit(satisfiedLate));
      }
      assertEquals(late ? List.of(1, 2) : List.of(), shop.audit());
    }
  }

  @Test
  void withoutTrackingTheDatabaseIsNotAsked() throws SQLException {
    try (Shop shop = new Shop(MARIADB, true, false)) {
      shop.commit(session -> {
        session.sql("SAVEPOINT a");
        session.add(1);
        session.sql("RELEASE SAVEPOINT a");
        session.sql("SAVEPOINT b");
        session.sql("ROLLBACK TO SAVEPOINT b");
      });
      assertEquals(List.of(1), shop.audit());
    }
  }

  @Test
  void recorderCanBeScripted() throws SQLException {
    try (Shop shop = new Shop(POSTGRES, true, true)) {
      LocalCommits commits = shop.context.getBean(LocalCommits.class);
      Assent assent = shop.context.getBean(Assent.class);
      List<Json> results = new ArrayList<>();
      Work keyed = session -> {
        commits.add(TxOptions.defaults().idempotencyKey("order/1"));
        commits.beforeCommit(transaction -> results.addAll(transaction.branches().get(0).results()));
        session.add(results.size());
      };
      shop.recorder.results(operation -> "charged at " + operation.service());
      shop.recorder.refuseNext("bank", Refusal.withCode("insufficient", "no funds"));
      assertEquals("insufficient", assertThrows(AbortedException.class, () -> shop.commit(keyed)).code());
      assertEquals(KeyOutcome.State.NO_RECORD, assent.outcome("order/1").state());
      shop.commit(keyed);
      assertThrows(ReplayedException.class, () -> shop.commit(keyed));
      assertEquals(KeyOutcome.State.COMMITTED, assent.outcome("order/1").state());
      assertEquals(List.of(Json.parse("\"charged at bank\"")), results);

      shop.commit(session -> { // as in a @Transactional test
        session.add(7);
        assertEquals(Json.parse("7"), commits.pending().get(0).payload());
        session.status.setRollbackOnly();
      });
      assertEquals(List.of(0), shop.audit());
      failure(IllegalStateException.class, "TestCoordinator", () -> assent.submit(Operation.of("bank", 1)));
      failure(IllegalArgumentException.class, "1 to 64", () -> Refusal.withCode("no funds", "no funds"));
    }
  }
}
