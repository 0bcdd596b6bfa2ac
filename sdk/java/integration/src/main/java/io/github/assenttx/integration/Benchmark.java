package io.github.assenttx.integration;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Lock;
import io.github.assenttx.Participant;
import io.github.assenttx.TxOptions;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import javax.sql.DataSource;

/**
 * Compares the SDK with hand-written HTTP calls and the same SQL. A transaction updates a row in an own branch, and defers an update at a
 * participant. The hand-written one has no retries, heartbeats or checks.
 */
public final class Benchmark {
  private static final int CLIENTS = 16;
  private static final int ROUNDS = 5;
  private static final String UPDATE = "UPDATE account SET balance = balance + 1 WHERE id = ?";
  private static final ObjectMapper MAPPER = new ObjectMapper();

  private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private final ExecutorService threads = Executors.newFixedThreadPool(CLIENTS);
  private final DataSource pool;
  private final Assent assent;
  private final String url;

  record Credit(int account) {}

  private interface Client {
    void transact(int account) throws Exception;
  }

  private Benchmark(Servers servers, DataSource pool) {
    this.pool = pool;
    this.assent = servers.coordinator.client().own("shop-db", Database.of(pool)).build();
    this.url = servers.coordinator.url() + "/v1/transactions";
  }

  /** Takes {@code --seconds N}, the length of a round, or {@code --memory N}, a number of transactions. */
  public static void main(String[] arguments) throws Exception {
    if (!String.join(" ", arguments).matches("|--(seconds|memory) [1-9][0-9]*")) {
      System.err.println("usage: bench.sh [--seconds N | --memory N]");
      System.exit(2);
    }
    int number = arguments.length == 0 ? 5 : Integer.parseInt(arguments[1]);
    try (Servers servers = new Servers("CREATE TABLE account (id int PRIMARY KEY, balance bigint); "
            + "INSERT INTO account SELECT generate_series(0, 99), 0");
        HikariDataSource shop = servers.database.pool(CLIENTS + 2); HikariDataSource bank = servers.database.pool(CLIENTS + 2)) {
      Benchmark benchmark = new Benchmark(servers, shop);
      Participant participant = Participant.builder("bank", Database.of(bank))
          .operation("credit", Credit.class, (call, credit) -> Postgres.update(call.db(), UPDATE, credit.account())).build();
      HttpServer server = Web.listen(0);
      server.createContext("/", participant.httpHandler());
      participant.register(benchmark.assent, Web.url(server));
      if (List.of(arguments).contains("--memory")) {
        benchmark.measureMemory(number);
      } else {
        benchmark.compare(Duration.ofSeconds(number));
      }
    } catch (Exception e) {
      e.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  private void compare(Duration round) throws Exception {
    double sdkTotal = 0;
    double manualTotal = 0;
    for (int i = -1; i <= ROUNDS; i++) { // two rounds warm the compiler up
      double sdk = rate(this::withSdk, round);
      double manual = rate(this::manually, round);
      System.out.printf(Locale.ROOT, "%s: SDK %.0f/s, hand-written %.0f/s%n", i < 1 ? "warm-up" : "round " + i, sdk, manual);
      sdkTotal += i < 1 ? 0 : sdk;
      manualTotal += i < 1 ? 0 : manual;
    }
    System.out.printf(Locale.ROOT, "ratio at %d clients: %.2f (target 0.8)%n", CLIENTS, sdkTotal / manualTotal);
  }

  private void measureMemory(int transactions) throws Exception {
    for (int count : List.of(Math.min(transactions, 5000), transactions)) {
      AtomicInteger left = new AtomicInteger(count);
      load(this::withSdk, () -> left.getAndDecrement() > 0);
      System.gc();
      long used = ManagementFactory.getMemoryMXBean().getHeapMemoryUsage().getUsed();
      System.out.printf(Locale.ROOT, "heap after %d more transactions: %.1f MiB%n", count, used / 1048576.0);
    }
  }

  private double rate(Client client, Duration round) throws Exception {
    long start = System.nanoTime();
    return load(client, () -> System.nanoTime() - start < round.toNanos()) * 1e9 / (System.nanoTime() - start);
  }

  private long load(Client client, BooleanSupplier more) throws Exception {
    AtomicLong done = new AtomicLong();
    List<Future<Object>> clients = new ArrayList<>();
    for (int i = 0; i < CLIENTS; i++) {
      int account = i;
      clients.add(threads.submit(() -> {
        while (more.getAsBoolean()) {
          client.transact(account);
          done.incrementAndGet();
        }
        return null;
      }));
    }
    for (Future<Object> running : clients) {
      running.get();
    }
    return done.get();
  }

  private void withSdk(int account) throws SQLException {
    assent.run(TxOptions.locking(Lock.exclusive("account/" + account)), tx -> {
      Postgres.update(tx.db(), UPDATE, account);
      tx.defer("bank", new Credit(CLIENTS + account), Lock.exclusive("account/" + account));
    });
  }

  private void manually(int account) throws Exception {
    String tx = "/" + post(":begin", "{}").get("id").asText();
    String step = "{\"step\":%d,\"operations\":[{%s,\"locks\":[{\"key\":\"account/" + account + "\"}]}]}";
    JsonNode ticket = post(tx + "/operations", step.formatted(1, "\"service\":\"shop-db\",\"when\":\"own\"")).at("/results/0");
    try (Connection db = pool.getConnection(); Statement statement = db.createStatement();
        PreparedStatement enter = db.prepareStatement("SELECT assent_v1.begin_own(?, ?, ?, ?, ?, ?, ?, ?)")) {
      db.setAutoCommit(false);
      int index = 1;
      for (String member : List.of("service", "cluster", "identity", "token", "transaction")) {
        enter.setString(index++, ticket.path(member).asText());
      }
      for (String member : List.of("branch", "shards", "timeout_ms")) {
        enter.setLong(index++, ticket.path(member).asLong());
      }
      ResultSet entered = enter.executeQuery();
      entered.next();
      Postgres.update(db, UPDATE, account);
      post(tx + "/operations", step.formatted(2, "\"service\":\"bank\",\"payload\":{\"account\":" + (CLIENTS + account) + "}"));
      statement.execute(entered.getString(1));
    }
    JsonNode outcome = post(tx + "/commit", "{\"wait\":\"completed\"}");
    if (!outcome.get("state").asText().equals("committed")) {
      throw new IOException(outcome.toString());
    }
  }

  private JsonNode post(String path, String body) throws IOException, InterruptedException {
    HttpRequest request = HttpRequest.newBuilder(URI.create(url + path)).header("Content-Type", "application/json")
        .POST(HttpRequest.BodyPublishers.ofString(body)).build();
    return MAPPER.readTree(http.send(request, HttpResponse.BodyHandlers.ofByteArray()).body());
  }
}
