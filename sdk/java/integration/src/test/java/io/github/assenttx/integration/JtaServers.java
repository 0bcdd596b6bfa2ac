package io.github.assenttx.integration;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Database;
import io.github.assenttx.Listener;
import io.github.assenttx.Participant;
import io.github.assenttx.Refusal;
import io.github.assenttx.Registration;
import java.net.InetSocketAddress;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;

/** A coordinator, databases with their agents, and the participant {@code shop}, whose actions are {@code mail} and {@code charge}. */
final class JtaServers implements AutoCloseable {
  final Servers servers = new Servers("SELECT 1");
  /** The payloads of the actions, and of the undos with a minus sign in front. */
  final List<String> actions = new CopyOnWriteArrayList<>();
  private final List<AutoCloseable> resources = new ArrayList<>();

  JtaServers() throws Exception {
    HikariDataSource pool = servers.database.pool(4);
    Participant shop = Participant.builder("shop", Database.of(pool))
        .action("mail", String.class, (call, text) -> actions.add(text))
        .actionWithResult("charge", String.class, (call, card) -> {
          if (card.equals("stolen")) {
            throw new Refusal("declined");
          }
          actions.add(card);
          return 42;
        })
        .undo("charge", String.class, (call, card) -> actions.add("-" + card)).build();
    Listener listener = shop.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
    Registration registration = shop.register(servers.coordinator.client().build(), listener.url());
    resources.addAll(List.of(registration, listener, pool, servers));
  }

  /** Creates a database on the usual server, and starts its agent. */
  Postgres add(String service, String schema) throws Exception {
    Postgres database = servers.createDatabase(schema);
    servers.coordinator.startAgent(service, database.uri().toString());
    return database;
  }

  /** Creates a database on the server that a variable names, and starts its agent. Nothing may stay prepared there. */
  Postgres add(String service, String variable, String schema) throws Exception {
    Postgres server = Postgres.fromVariable(variable);
    String name = "java_" + UUID.randomUUID().toString().replace("-", "");
    server.query("CREATE DATABASE " + name);
    resources.add(() -> server.query("DROP DATABASE " + name + (server.uri().getScheme().equals("mysql") ? "" : " WITH (FORCE)")));
    server.database(name).query(schema);
    servers.coordinator.startAgent(service, server.database(name).uri().toString());
    return server.database(name);
  }

  static List<String> prepared(Postgres database) throws SQLException {
    return database.query("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()");
  }

  @Override
  public void close() throws Exception {
    for (AutoCloseable resource : resources) {
      resource.close();
    }
  }
}
