package io.github.assenttx.integration;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Lock;
import io.github.assenttx.Operation;
import io.github.assenttx.OutcomeUnknownException;
import io.github.assenttx.Participant;
import io.github.assenttx.Refusal;
import io.github.assenttx.Registration;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import javax.sql.DataSource;

/** One service of a transfer across all SDKs. It begins transactions, joins them, reserves first, and is a participant. */
public final class Relay {
  private static final ObjectMapper MAPPER = new ObjectMapper();

  private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private final Assent assent;
  private final DataSource pool;

  record Entry(String op, String transfer, int account, long amount) {}

  record Leg(String url, String service, int account, long amount) {}

  record Transfer(String transfer, int account, long amount, List<Leg> join, List<Leg> defer) {}

  private Relay(Assent assent, DataSource pool) {
    this.assent = assent;
    this.pool = pool;
  }

  public static void main(String[] arguments) throws IOException {
    HikariDataSource pool = Postgres.fromVariable("DATABASE_URL").pool(20);
    pool.setConnectionTimeout(2000);
    Database database = Database.of(pool);
    Assent assent = Assent.builder().own(System.getenv("OWN_SERVICE"), database).build();
    Participant participant = Participant.builder(System.getenv("SERVICE"), database)
        .operation("apply", Entry.class, (call, entry) -> apply(call.db(), "operation", entry), Lock.exclusive("account/{account}"))
        .build();
    Relay relay = new Relay(assent, pool);
    HttpServer server = Web.listen(Integer.parseInt(System.getenv("PORT")));
    server.createContext("/assent", participant.httpHandler());
    server.createContext("/join", relay::join);
    server.createContext("/transfer", relay::transfer);
    Registration registration = participant.register(assent, Web.url(server) + "/assent");
    server.createContext("/health", exchange -> Web.respond(exchange, registration.isRegistered() ? 200 : 503, "{}"));
    Runtime.getRuntime().addShutdownHook(new Thread(registration::close));
  }

  private static int apply(Connection db, String kind, Entry entry) throws SQLException {
    if (Postgres.update(db, "UPDATE account SET balance = balance + ? WHERE id = ?", entry.amount(), entry.account()) == 0) {
      throw new Refusal("no such account");
    }
    return Postgres.update(db, "INSERT INTO entry VALUES (?, ?, ?)", entry.transfer(), kind, entry.amount());
  }

  private static TxOptions locking(int account) {
    return TxOptions.locking(Lock.exclusive("account/" + account));
  }

  private void join(HttpExchange exchange) throws IOException {
    Entry entry = MAPPER.readValue(exchange.getRequestBody(), Entry.class);
    try {
      assent.join(exchange.getRequestHeaders()::getFirst, locking(entry.account()), tx -> apply(tx.db(), "joined", entry));
    } catch (SQLException | RuntimeException e) {
      Web.respond(exchange, 500, e.toString());
      return;
    }
    Web.respond(exchange, 200, "{}");
  }

  private void transfer(HttpExchange exchange) throws IOException {
    Transfer transfer = MAPPER.readValue(exchange.getRequestBody(), Transfer.class);
    String outcome = "committed";
    try {
      TxOptions options = locking(transfer.account()).label("transfer", transfer.transfer());
      // No service can join a local commit. Of the other transfers, every second one keeps its own branch.
      if (Objects.requireNonNullElse(transfer.join(), List.of()).isEmpty() && transfer.account() % 2 == 0) {
        reserveFirst(options, transfer);
      } else {
        assent.run(options, tx -> perform(tx, transfer));
      }
    } catch (OutcomeUnknownException e) {
      outcome = "unknown";
    } catch (Exception e) {
      System.err.println("transfer " + transfer.transfer() + ": " + e);
      outcome = "aborted";
    }
    Web.respond(exchange, 200, "{\"outcome\":\"" + outcome + "\"}");
  }

  private void reserveFirst(TxOptions options, Transfer transfer) throws SQLException {
    List<Operation> operations = transfer.defer().stream()
        .map(leg -> Operation.of(leg.service(), new Entry("apply", transfer.transfer(), leg.account(), leg.amount()))).toList();
    assent.reserveFirst(System.getenv("OWN_SERVICE"), pool, options, operations,
        (db, reserved) -> apply(db, "own", new Entry("apply", transfer.transfer(), transfer.account(), transfer.amount())));
  }

  private void perform(Tx tx, Transfer transfer) throws Exception {
    apply(tx.db(), "own", new Entry("apply", transfer.transfer(), transfer.account(), transfer.amount()));
    for (Leg leg : Objects.requireNonNullElse(transfer.join(), List.<Leg>of())) {
      String body = MAPPER.writeValueAsString(Map.of("transfer", transfer.transfer(), "account", leg.account(), "amount", leg.amount()));
      HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(leg.url())).timeout(Duration.ofSeconds(30))
          .header("Content-Type", "application/json").POST(HttpRequest.BodyPublishers.ofString(body));
      tx.headers().forEach(request::header);
      HttpResponse<String> response = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
      if (response.statusCode() != 200) {
        throw new IOException(leg.url() + ": " + response.body());
      }
    }
    for (Leg leg : Objects.requireNonNullElse(transfer.defer(), List.<Leg>of())) {
      tx.defer(leg.service(), new Entry("apply", transfer.transfer(), leg.account(), leg.amount()));
    }
  }
}
