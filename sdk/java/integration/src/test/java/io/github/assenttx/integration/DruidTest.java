package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.fail;

import com.alibaba.druid.filter.FilterAdapter;
import com.alibaba.druid.pool.DruidDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Operation;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.LocalCommits;
import io.github.assenttx.spring.ReserveFirstTemplate;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests local commits and own branches behind Druid's wall filter, which would reject most of the SDK's statements. */
@Timeout(300)
class DruidTest {
  private static final Postgres SERVER = Postgres.fromVariable("ASSENT_TEST_MARIADB_DSN");
  private static final Postgres DATABASE = SERVER.database("java_druid");
  private static final Operation PAY = Operation.of("shop-db", Map.of("statements", List.of(Map.of("sql", "INSERT INTO paid VALUES (1)"))));

  private static Servers servers;
  @AutoClose
  private final DruidDataSource pool = behindWall(DATABASE);
  private final JdbcTemplate jdbc = new JdbcTemplate(pool);

  DruidTest() throws SQLException {}

  @BeforeAll
  static void start() throws Exception {
    SERVER.query("CREATE DATABASE java_druid");
    servers = new Servers("CREATE TABLE paid (n int)");
    servers.coordinator.startAgent("maria", DATABASE.uri().toString());
  }

  @AfterAll
  static void stop() throws SQLException {
    servers.close();
    SERVER.query("DROP DATABASE java_druid");
  }

  static DruidDataSource behindWall(Postgres database) throws SQLException {
    DruidDataSource walled = new DruidDataSource();
    walled.setUrl(database.jdbcUrl());
    walled.setFilters("wall");
    return walled;
  }

  private ConfigurableApplicationContext application() throws SQLException {
    DATABASE.query("CREATE OR REPLACE TABLE note (text varchar(20))");
    return LocalCommitTest.withJdbc(pool, "maria", servers.coordinator.url());
  }

  @Test
  void everyFormCommits() throws Exception {
    String insert = "INSERT INTO note VALUES ('paid')";
    try (ConfigurableApplicationContext context = application()) {
      failure(DataAccessException.class, "not allow", () -> jdbc.execute("SAVEPOINT plain"));
      context.getBean(ReserveFirstTemplate.class)
          .executeWithoutResult(TxOptions.defaults(), List.of(PAY), (status, reserved) -> jdbc.update(insert));
      new TransactionTemplate(context.getBean(JdbcTransactionManager.class)).executeWithoutResult(status -> {
        jdbc.update(insert);
        context.getBean(LocalCommits.class).add(PAY);
        Object savepoint = status.createSavepoint();
        context.getBean(LocalCommits.class).add(PAY);
        status.rollbackToSavepoint(savepoint);
      });
      Assent assent = context.getBean(Assent.class);
      assent.reserveFirst("maria", pool, TxOptions.defaults(), List.of(PAY), (db, reserved) -> Postgres.update(db, insert));
      assent.commit("maria", pool, (db, operations) -> {
        operations.add(PAY);
        return Postgres.update(db, insert);
      });
      assent.commit("maria", pool, (db, operations) -> {
        operations.add(PAY);
        operations.beforeCommit(transaction -> Postgres.update(db, insert));
        return null;
      });
    }
    assertEquals(5, DATABASE.query("SELECT text FROM note").size());
    Await.equal(5, () -> servers.database.query("SELECT n FROM paid").size());
  }

  @Test
  void everyFormCommitsOnPostgres() throws Exception {
    servers.database.query("CREATE TABLE note (n int)");
    String insert = "INSERT INTO note VALUES (1)";
    DATABASE.query("CREATE TABLE sent (n int)");
    Operation send = Operation.of("maria", Map.of("statements", List.of(Map.of("sql", "INSERT INTO sent VALUES (1)"))));
    try (DruidDataSource walled = behindWall(servers.database); Database database = Database.of(walled)) {
      Assent assent = servers.coordinator.client().own("shop-db", database).build();
      assent.run(tx -> Postgres.update(tx.db(), insert));
      assent.reserveFirst("shop-db", walled, TxOptions.defaults(), List.of(send), (db, reserved) -> Postgres.update(db, insert));
      assent.commit("shop-db", walled, (db, operations) -> {
        failure(SQLException.class, "sql injection violation", () -> Postgres.update(db, "SELECT 1; SELECT 2"));
        operations.add(send);
        return Postgres.update(db, insert);
      });
    }
    Await.equal(3, () -> servers.database.query("SELECT n FROM note").size());
    Await.equal(2, () -> DATABASE.query("SELECT n FROM sent").size());
  }

  @Test
  void failedSavepointIsReportedAsItself() throws Exception {
    ProxyFactory filter = new ProxyFactory(new FilterAdapter() {});
    filter.addAdvice((MethodInterceptor) call -> {
      if (call.getMethod().getName().equals("connection_setSavepoint")) {
        throw new SQLException("savepoints are off");
      }
      return call.proceed();
    });
    pool.getProxyFilters().add((com.alibaba.druid.filter.Filter) filter.getProxy());
    try (ConfigurableApplicationContext context = application()) {
      failure(DataAccessException.class, "savepoints are off", () -> context.getBean(ReserveFirstTemplate.class)
          .executeWithoutResult(TxOptions.defaults(), List.of(PAY), (status, reserved) -> fail("the function has run")));
      TransactionTemplate template = new TransactionTemplate(context.getBean(JdbcTransactionManager.class));
      failure(DataAccessException.class, "savepoints are off", () -> template.executeWithoutResult(status -> {
        jdbc.update("INSERT INTO note VALUES ('unpaid')");
        failure(DataAccessException.class, "savepoints are off", () -> context.getBean(LocalCommits.class).add(PAY));
      }));
      template.executeWithoutResult(status -> jdbc.update("INSERT INTO note VALUES ('no operations')"));
    }
    assertEquals(List.of("no operations"), DATABASE.query("SELECT text FROM note"));
  }
}
