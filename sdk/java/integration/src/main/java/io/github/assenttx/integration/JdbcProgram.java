package io.github.assenttx.integration;

import com.sun.net.httpserver.HttpServer;
import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Json;
import io.github.assenttx.Participant;
import io.github.assenttx.Refusal;
import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;

/** The conformance program for plain JDBC. Its argument is {@code participant} or {@code client}. */
public final class JdbcProgram implements Effects {
  public static void main(String[] arguments) throws Exception {
    DataSource pool = Postgres.fromVariable("DATABASE_URL").pool(10);
    Effects effects = new JdbcProgram();
    if (arguments[0].equals("client")) {
      new ClientProgram(Database.of(pool).withIsolation(Database.Isolation.READ_COMMITTED), effects).serve();
      return;
    }
    Participant.Builder builder = Participant.builder("jdbc", Database.of(pool))
        .actionWithResult("add", Json.class, (call, payload) -> effects.perform(call.db(), payload))
        .undo("add", Json.class, (call, payload) -> effects.insert(call.db(), Effects.marker(payload), -1))
        .externalAction("charge", Charge.class, Effects::charge)
        .externalUndo("charge", Charge.class, Effects::refund)
        .operation("bill", Bill.class, (call, bill) -> effects.insert(call.db(), bill.marker(), 1))
        .action("bill", Bill.class, (call, bill) -> effects.insert(call.db(), bill.marker(), 1)).timeout(Duration.ofSeconds(7))
        .undo("bill", Marked.class, (call, bill) -> effects.insert(call.db(), bill.marker(), -1))
        .externalAction("pay", Bill.class, (_, bill) -> Effects.pay(bill))
        .externalUndo("pay", Marked.class, (_, _) -> {})
        .validate("add", Map.class, payload -> {
          if ("refuse".equals(payload.get("op"))) {
            throw Refusal.withCode("declined", "refused");
          }
        });
    for (String op : List.of("add", "refuse", "throw", "slow", "violate", "conflict", "swallow", "commit")) {
      builder.operationWithResult(op, Json.class, (call, payload) -> effects.perform(call.db(), payload));
    }
    Participant participant = builder.build();
    HttpServer server = Web.listen(Integer.parseInt(System.getenv("PORT")));
    server.createContext("/assent", participant.httpHandler());
    server.createContext("/features", exchange -> Web.respond(exchange, 200, FEATURES));
    server.createContext("/effects/", exchange -> {
      try {
        Web.respond(exchange, 200, Effects.sum(pool, exchange.getRequestURI().getPath().substring("/effects/".length())));
      } catch (SQLException e) {
        throw new IOException(e);
      }
    });
    server.createContext("/block", exchange -> {
      try {
        Web.respond(exchange, 200, Effects.block(pool));
      } catch (SQLException e) {
        throw new IOException(e);
      }
    });
    participant.register(Assent.builder().build(), Web.url(server) + "/assent");
  }

  @Override
  public void insert(Connection db, String marker, int amount) throws SQLException {
    Postgres.update(db, "INSERT INTO conformance_effect (marker, amount) VALUES (?, ?)", marker, amount);
  }

  @Override
  public void execute(Connection db, String sql) throws SQLException {
    Postgres.update(db, sql);
  }

  @Override
  public void commit(Connection db) throws SQLException {
    db.commit();
  }
}
