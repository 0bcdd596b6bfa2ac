package io.github.assenttx.benchmark;

import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.JtaManager;
import io.github.assenttx.benchmark.Comparison.Load;
import io.github.assenttx.benchmark.Comparison.Result;
import io.github.assenttx.test.TestCoordinator;
import jakarta.transaction.TransactionManager;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.springframework.context.ConfigurableApplicationContext;
import tools.jackson.databind.json.JsonMapper;

/**
 * Transfers between two PostgreSQL servers through Narayana and through each form of Assent, audits the balances, and prints JSON.
 * Between two MySQL servers, it compares only the JTA manager's rate.
 *
 * <p>The agents delete the marks of joint commits once a minute, beginning after about two. So the JTA manager runs last, lest another
 * form pay for its marks. It warms up until that clean-up runs, and the load whose CPU time is published lasts a minute.
 */
public final class JtaBenchmark {
  private static final long OPENING_BALANCE = 1_000_000_000;
  private static final int ROUNDS = 6;
  private static final int MINUTE_ROUNDS = 30;
  private static final int MYSQL_ROUNDS = 20;
  private static final int WARM_UP_ROUNDS = 30;
  private static final int CLEAN_UP_ROUNDS = 150;
  /** Declared changes have a table of their own, so that whatever the agent adds to a table cannot slow Narayana down. */
  private static final List<String> TABLES = List.of("account", "wallet");

  private final List<Result> results = new ArrayList<>();
  private final Path scratch = Path.of(System.getProperty("scratch"));
  private final Server first;
  private final Server second;
  private final boolean isShort;

  private JtaBenchmark(Server first, Server second, boolean isShort) {
    this.first = first;
    this.second = second;
    this.isShort = isShort;
  }

  public static void main(String[] arguments) throws Exception {
    boolean isShort = arguments.length == 3 && arguments[2].equals("--short");
    if (arguments.length != 2 && !isShort) {
      throw new IllegalArgumentException("usage: bench-jta.sh ASSENT_BINARY DSN DSN [--short]");
    }
    int status = 1;
    try {
      Server first = new Server("first", URI.create(arguments[0]));
      Server second = new Server("second", URI.create(arguments[1]));
      List<Result> results = first.isMySql()
          ? new JtaBenchmark(first.createDatabase("first"), second.createDatabase("second"), isShort).runOnMySql()
          : new JtaBenchmark(first, second, isShort).runOnPostgres();
      System.out.println(JsonMapper.shared().writerWithDefaultPrettyPrinter().writeValueAsString(Map.of("results", results)));
      status = 0;
    } catch (Exception e) {
      e.printStackTrace();
    }
    System.exit(status); // Narayana's threads would keep the process alive
  }

  private List<Result> runOnPostgres() throws Exception {
    try (Connection debited = first.connect(); Connection credited = second.connect()) {
      for (String table : TABLES) {
        for (Connection server : List.of(debited, credited)) {
          Server.query(server, "CREATE TABLE %1$s (id int PRIMARY KEY, balance bigint NOT NULL); ".formatted(table)
              + "INSERT INTO %1$s SELECT generate_series(1, %2$d), %3$d; ANALYZE %1$s"
                  .formatted(table, Comparison.ACCOUNTS, OPENING_BALANCE));
        }
      }
      try (TestCoordinator coordinator = TestCoordinator.start("--config", writeConfig().toString())) {
        Comparison comparison = new Comparison(round(), new CpuMeter(List.of(debited, credited)));
        compareAll(comparison, coordinator);
        audit(debited, -comparison.committed());
        audit(credited, comparison.committed());
      }
    }
    return results;
  }

  /** An agent's sessions are threads of its server, so the meter could not charge them to Assent. It therefore gets no server. */
  private List<Result> runOnMySql() throws Exception {
    try (Connection debited = first.connect(); Connection credited = second.connect()) {
      String rows = IntStream.rangeClosed(1, Comparison.ACCOUNTS).mapToObj(id -> "(" + id + ", " + OPENING_BALANCE + ")")
          .collect(Collectors.joining(", "));
      for (Connection server : List.of(debited, credited)) {
        Server.query(server, "CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL)");
        Server.query(server, "INSERT INTO account VALUES " + rows);
      }
      try (TestCoordinator coordinator = TestCoordinator.start()) {
        coordinator.startAgent(first.service(), first.dsn().toString());
        coordinator.startAgent(second.service(), second.dsn().toString());
        Comparison comparison = new Comparison(round(), new CpuMeter(List.of()));
        compareOnMySql(comparison, coordinator.client().build());
        auditMySql(debited, -comparison.committed());
        auditMySql(credited, comparison.committed());
      }
    }
    return results;
  }

  private void compareOnMySql(Comparison comparison, Assent client) throws Exception {
    TransactionManager manager = Managers.narayana(scratch.resolve("narayana").toString());
    Transfer narayana = Transfer.withJdbc(manager, Managers.agroal(first, manager), Managers.agroal(second, manager));
    try (JtaManager assent = JtaManager.builder(() -> client).database(first.service(), Managers.hikari(first))
        .database(second.service(), Managers.hikari(second)).build()) {
      assent.probe();
      Transfer jta = Transfer.withJdbc(assent, assent.dataSource(first.service()), assent.dataSource(second.service()));
      comparison.warmUp(narayana, jta, rounds(CLEAN_UP_ROUNDS));
      for (Load load : List.of(new Load(64, false, rounds(MINUTE_ROUNDS)), new Load(16, false, rounds(MYSQL_ROUNDS)),
          new Load(1, false, rounds(MYSQL_ROUNDS)))) {
        results.add(comparison.compare("jta", narayana, jta, load));
        System.err.println(results.getLast());
      }
    }
  }

  private Duration round() {
    return Duration.ofMillis(isShort ? 200 : 1000);
  }

  private Path writeConfig() throws IOException {
    Path operations = Files.writeString(scratch.resolve("operations.yaml"), """
        operations:
          debit: {take: wallet.balance, by: {account: id}}
          credit: {give: wallet.balance, by: {account: id}}
        """);
    StringBuilder config = new StringBuilder("agents:\n");
    for (Server server : List.of(first, second)) {
      config.append("  - postgres: {service: %s, dsn: '%s', operations: '%s'}\n".formatted(server.service(), server.dsn(), operations));
    }
    return Files.writeString(scratch.resolve("assent.yaml"), config);
  }

  private void compareAll(Comparison comparison, TestCoordinator coordinator) throws Exception {
    TransactionManager manager = Managers.narayana(scratch.resolve("narayana").toString());
    DataSource firstXa = Managers.agroal(first, manager);
    DataSource secondXa = Managers.agroal(second, manager);
    Transfer narayana = Transfer.withJdbc(manager, firstXa, secondXa);
    DataSource firstPool = Managers.hikari(first);
    DataSource secondPool = Managers.hikari(second);
    Assent client = coordinator.client().build();

    compare(comparison, "declared", narayana, Transfer.declared(client, first, second), WARM_UP_ROUNDS, ROUNDS);
    compare(comparison, "local", narayana, Transfer.local(client, first, firstPool, second), WARM_UP_ROUNDS, ROUNDS);
    compare(comparison, "own", narayana, Transfer.own(coordinator.client().own(first.service(), Database.of(firstPool)).build(),
        coordinator.client().own(second.service(), Database.of(secondPool)).build()), WARM_UP_ROUNDS, ROUNDS);
    try (JtaManager assent = JtaManager.builder(() -> client).database(first.service(), firstPool).database(second.service(), secondPool)
        .build()) {
      assent.probe();
      Transfer jta = Transfer.withJdbc(assent, assent.dataSource(first.service()), assent.dataSource(second.service()));
      compare(comparison, "jta", narayana, jta, CLEAN_UP_ROUNDS, MINUTE_ROUNDS);
    }
    try (ConfigurableApplicationContext onNarayana = SpringBank.onNarayana(manager, firstXa, secondXa);
        ConfigurableApplicationContext onAssent = SpringBank.onAssent(coordinator.url(), first, second)) {
      compare(comparison, "spring", onNarayana.getBean(Transfer.class), onAssent.getBean(Transfer.class), WARM_UP_ROUNDS, MINUTE_ROUNDS);
    }
  }

  private void compare(Comparison comparison, String form, Transfer narayana, Transfer assent, int warmUpRounds, int cpuRounds)
      throws Exception {
    comparison.warmUp(narayana, assent, rounds(warmUpRounds));
    for (Load load : List.of(new Load(64, false, rounds(cpuRounds)), new Load(1, false, rounds(ROUNDS)),
        new Load(64, true, rounds(ROUNDS)))) {
      results.add(comparison.compare(form, narayana, assent, load));
      System.err.println(results.getLast());
    }
  }

  private int rounds(int full) {
    return isShort ? 1 : full;
  }

  private static void audit(Connection server, long wanted) throws SQLException {
    long change = 0;
    for (String table : TABLES) {
      change += Server.query(server, "SELECT sum(balance - " + OPENING_BALANCE + ") FROM " + table).getFirst();
    }
    checkAudit(change, wanted, Server.query(server, "SELECT count(*) FROM pg_prepared_xacts").getFirst());
  }

  private static void auditMySql(Connection server, long wanted) throws SQLException {
    checkAudit(Server.query(server, "SELECT sum(balance - " + OPENING_BALANCE + ") FROM account").getFirst(), wanted,
        Server.query(server, "XA RECOVER").size());
  }

  private static void checkAudit(long change, long wanted, long prepared) {
    if (change != wanted || prepared != 0) {
      throw new IllegalStateException("a server's balances have changed by " + change + " instead of " + wanted + ", with " + prepared
          + " prepared");
    }
  }
}
