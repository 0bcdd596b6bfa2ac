package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.alibaba.druid.pool.DruidDataSource;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.Json;
import io.github.assenttx.Listener;
import io.github.assenttx.Operation;
import io.github.assenttx.Participant;
import io.github.assenttx.Registration;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.LocalCommits;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import org.flywaydb.core.Flyway;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.BeanCreationException;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests local commits and the errors at startup, with MySQL's driver, which does not call the server MariaDB. */
class MariaDbTest {
  @AutoClose
  private final HikariDataSource pool = Postgres.fromVariable("ASSENT_TEST_MARIADB_DSN").pool(4);

  @Test
  void ownBranchesPointToReservations() {
    try (AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext()) {
      context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", Map.of("assent.own", "shop-db")));
      context.getBeanFactory().registerSingleton("pool", pool);
      context.getBeanFactory().registerSingleton("manager", new JdbcTransactionManager(pool));
      context.register(AssentAutoConfiguration.class);
      failure(BeanCreationException.class, "use reservations", context::refresh);
    }
  }

  @Test
  void localCommitDecides() throws Exception {
    try (Servers servers = new Servers("SELECT 1"); HikariDataSource mailPool = servers.database.pool(4)) {
      servers.coordinator.startAgent("maria", Postgres.fromVariable("ASSENT_TEST_MARIADB_DSN").uri().toString());
      List<String> sent = new CopyOnWriteArrayList<>();
      Participant mail = Participant.builder("mail", Database.of(mailPool)).action("send", String.class, (call, text) -> sent.add(text))
          .build();
      try (ConfigurableApplicationContext context = LocalCommitTest.withJdbc(pool, "maria", servers.coordinator.url());
          Listener listener = mail.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
          Registration registration = mail.register(context.getBean(Assent.class), listener.url())) {
        assertTrue(registration.isRegistered());
        JdbcTemplate jdbc = new JdbcTemplate(pool);
        jdbc.execute("CREATE OR REPLACE TABLE java_note (text varchar(20) PRIMARY KEY)");
        TransactionTemplate template = new TransactionTemplate(context.getBean(JdbcTransactionManager.class));
        failure(DataAccessException.class, "ended early", () -> template.executeWithoutResult(status -> {
          jdbc.update("INSERT INTO java_note VALUES ('lost')");
          context.getBean(LocalCommits.class).add(Operation.action("mail", "send", "lost"));
          jdbc.execute("ROLLBACK"); // as the server does after a deadlock
        }));
        template.executeWithoutResult(status -> {
          jdbc.update("INSERT INTO java_note VALUES ('paid')");
          StringBuilder reused = new StringBuilder("paid");
          context.getBean(LocalCommits.class).add(Operation.action("mail", "send", reused));
          reused.append(" twice");
        });
        assertEquals(List.of("paid"), jdbc.queryForList("SELECT text FROM java_note", String.class));
        Await.equal(true, () -> sent.contains("paid"));

        try (Connection connection = pool.getConnection()) {
          Assent assent = context.getBean(Assent.class);
          connection.setAutoCommit(false);
          connection.setSavepoint("assent_begun");
          Postgres.update(connection, "INSERT INTO java_note VALUES ('lost')");
          Postgres.update(connection, "ROLLBACK");
          failure(SQLException.class, "ended early", () -> assent.commit("maria", connection, Operation.action("mail", "send", "lost")));
          connection.setSavepoint("assent_begun");
          Postgres.update(connection, "INSERT INTO java_note VALUES ('plain')");
          assent.commit("maria", connection, Operation.action("mail", "send", "plain"));
        }
        Await.equal(Set.of("paid", "plain"), () -> Set.copyOf(sent));
      }
    }
  }

  @Test
  void flywayMigratesBehindDruidsWallAfterTheAgentHasStarted() throws Exception {
    try (JtaServers fixture = new JtaServers(); DruidDataSource walled = new DruidDataSource();
        HikariDataSource fresh = fixture.add("maria", "ASSENT_TEST_MARIADB_DSN", "SELECT 1").pool(4);
        ConfigurableApplicationContext context = LocalCommitTest.withJdbc(fresh, "maria", fixture.servers.coordinator.url())) {
      walled.setUrl(fresh.getJdbcUrl());
      walled.setFilters("wall");
      Flyway flyway = Flyway.configure().dataSource(walled).locations("db/mysql").load();
      context.getAutowireCapableBeanFactory().initializeBean(flyway, "flyway");
      assertEquals(1, flyway.migrate().migrationsExecuted);
    }
  }

  @Test
  void participantPointsToTheAgent() {
    failure(AssentException.class, "assent agent mysql",
        () -> Participant.builder("bank", Database.of(pool)).operation("debit", Json.class, (call, payload) -> {}).build());
  }
}
