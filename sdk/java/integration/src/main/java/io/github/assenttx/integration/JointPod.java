package io.github.assenttx.integration;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.JtaManager;
import io.github.assenttx.Operation;
import jakarta.transaction.HeuristicMixedException;
import jakarta.transaction.NotSupportedException;
import jakarta.transaction.RollbackException;
import jakarta.transaction.SystemException;
import java.io.IOException;
import java.net.URI;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;

/** An application that moves money between its own databases with joint commits. Each argument is SERVICE=URL. */
public final class JointPod {
  private static final ObjectMapper MAPPER = new ObjectMapper();

  private final JtaManager jta;

  record Leg(String service, int account, long amount) {}

  record Transfer(String transfer, List<Leg> legs, boolean message) {}

  private JointPod(JtaManager jta) {
    this.jta = jta;
  }

  public static void main(String[] arguments) throws IOException {
    Assent assent = Assent.builder().build();
    JtaManager.Builder builder = JtaManager.builder(() -> assent);
    for (String argument : arguments) {
      String[] database = argument.split("=", 2);
      HikariDataSource pool = new Postgres(URI.create(database[1])).pool(12);
      pool.setConnectionTimeout(2000);
      pool.setInitializationFailTimeout(-1); // the server may be down
      builder.database(database[0], pool);
    }
    JtaManager jta = builder.build();
    jta.probe();
    HttpServer server = Web.listen(Integer.parseInt(System.getenv("PORT")));
    server.createContext("/transfer", new JointPod(jta)::transfer);
    server.createContext("/health", exchange -> Web.respond(exchange, 200, "{}"));
  }

  private void transfer(HttpExchange exchange) throws IOException {
    Transfer transfer = MAPPER.readValue(exchange.getRequestBody(), Transfer.class);
    String outcome;
    try {
      outcome = run(transfer);
    } catch (HeuristicMixedException | NotSupportedException | RuntimeException e) {
      Web.respond(exchange, 500, e.toString());
      return;
    }
    Web.respond(exchange, 200, "{\"outcome\":\"" + outcome + "\"}");
  }

  private String run(Transfer transfer) throws HeuristicMixedException, NotSupportedException {
    jta.begin();
    try {
      perform(transfer);
    } catch (SQLException e) {
      jta.rollback();
      return report(transfer, "aborted", e);
    }
    try {
      jta.commit();
      return "committed";
    } catch (RollbackException e) {
      return report(transfer, "aborted", e);
    } catch (SystemException e) {
      return report(transfer, "unknown", e);
    }
  }

  private void perform(Transfer transfer) throws SQLException {
    for (Leg leg : transfer.legs()) {
      try (Connection db = jta.dataSource(leg.service()).getConnection()) {
        Postgres.update(db, "UPDATE account SET balance = balance + ? WHERE id = ?", leg.amount(), leg.account());
        Postgres.update(db, "INSERT INTO entry VALUES (?, 'joint', ?)", transfer.transfer(), leg.amount());
      }
    }
    if (transfer.message()) {
      jta.operations().add(Operation.action("mail", "receipt", Map.of("transfer", transfer.transfer())).afterCommit());
    }
  }

  private static String report(Transfer transfer, String outcome, Exception cause) {
    System.err.println("transfer " + transfer.transfer() + " is " + outcome + ": " + cause);
    return outcome;
  }
}
