package io.github.assenttx.integration;

import io.github.assenttx.test.TestCoordinator;
import java.io.IOException;
import java.net.URI;
import java.sql.SQLException;
import java.util.List;

/** A coordinator, and a temporary database on the server {@code ASSENT_TEST_DSN} with the agent {@code shop-db}. */
public final class Servers implements AutoCloseable {
  private final Postgres server = Postgres.fromVariable("ASSENT_TEST_DSN");
  final Postgres database;
  final TestCoordinator coordinator;
  private ProcessHandle agent;

  Servers(String schema, String... flags) throws Exception {
    coordinator = TestCoordinator.start(flags);
    database = createDatabase(schema);
    startAgent();
  }

  Postgres createDatabase(String schema) throws SQLException {
    String url = coordinator.createDatabase(server.jdbcUrl());
    Postgres created = server.database(URI.create(url.substring("jdbc:".length())).getPath().substring(1));
    created.query(schema);
    return created;
  }

  void startAgent() throws IOException, InterruptedException {
    List<ProcessHandle> others = ProcessHandle.current().children().toList();
    coordinator.startAgent("shop-db", database.uri().toString());
    agent = ProcessHandle.current().children().filter(child -> !others.contains(child)).findAny().orElseThrow();
  }

  void killAgent() {
    agent.destroyForcibly();
    agent.onExit().join();
  }

  /** Runs the command in the arguments, with {@code ASSENT_URL} and {@code SPRING_DATASOURCE_URL} set. */
  public static void main(String[] command) throws Exception {
    int status;
    try (Servers servers = new Servers("SELECT 1")) {
      ProcessBuilder builder = new ProcessBuilder(command).inheritIO();
      builder.environment().put("ASSENT_URL", servers.coordinator.url());
      builder.environment().put("SPRING_DATASOURCE_URL", servers.database.jdbcUrl());
      status = builder.start().waitFor();
    }
    System.exit(status);
  }

  @Override
  public void close() {
    coordinator.close();
  }
}
