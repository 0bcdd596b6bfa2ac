package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.Json;
import io.github.assenttx.Listener;
import io.github.assenttx.Operation;
import io.github.assenttx.Participant;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.ResultsOmittedException;
import io.github.assenttx.Transaction;
import io.github.assenttx.TxOptions;
import io.github.assenttx.integration.ScriptedNode.Reply;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.security.MessageDigest;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;

/** Reading results that a response lacks is an error. ReserveFirstTest covers local commits. */
@Timeout(120)
class OmittedResultsTest {
  private static final String HOLDER = "01900000-0000-7000-8000-000000000000";
  private static final TxOptions KEYED = Differential.PATIENT.idempotencyKey("cart/1");
  private static final List<Operation> BOOK = List.of(Operation.of("seats", 1));
  private static final String FLAGGED = """
      "branches":[{"service":"seats","state":"committed","results_omitted":true}]""";
  private static final String THIN = """
      "branches":[],"results_omitted":true""";

  @AutoClose
  private final ScriptedNode node = new ScriptedNode();

  enum Lookup { SUBMIT, RUN, GET, ROLLBACK, OUTCOME }

  OmittedResultsTest() throws IOException {}

  /** Returns the earlier transaction that a call finds, whose view ends with the given members. */
  private static Transaction lookUp(Lookup how, String members) throws IOException {
    String view = """
        {"id":"%s","state":"committed","idempotency_key":"cart/1","replayed":true,%s}""".formatted(HOLDER, members);
    String outcome = """
        {"state":"committed","transaction":%s,"known_since":"2026-01-01T00:00:00Z"}""".formatted(view);
    HttpServer server = Web.listen(0);
    server.createContext("/", exchange -> {
      exchange.getResponseHeaders().set("Assent-Cluster", "test");
      Web.respond(exchange, 200, how == Lookup.OUTCOME ? outcome : view);
    });
    try {
      Assent assent = Assent.builder().endpoints(Web.url(server)).build();
      return switch (how) {
        case SUBMIT -> assertThrows(ReplayedException.class, () -> assent.submit(KEYED, BOOK)).transaction();
        case RUN -> assertThrows(ReplayedException.class, () -> assent.call(KEYED, tx -> fail())).transaction();
        case GET -> assent.get(HOLDER);
        case ROLLBACK -> assent.rollback(HOLDER);
        case OUTCOME -> assent.outcome("cart/1").transaction();
      };
    } finally {
      server.stop(0);
    }
  }

  @Test
  void onlyTheFlaggedBranchFails() {
    node.script("transactions", new Reply(200, """
        "state":"committed","branches":[{"service":"seats","results_omitted":true},{"service":"cards","result":"ch_1"},
          {"service":"without-payloads","results":[1],"results_omitted":true},{"service":"silent"}]"""));
    Transaction transaction = node.client().submit(Differential.PATIENT, BOOK);
    List<Transaction.Branch> branches = transaction.branches();
    ResultsOmittedException omitted = assertThrows(ResultsOmittedException.class, branches.getFirst()::results);
    assertEquals(List.of(transaction.id(), "seats", true), List.of(omitted.id(), omitted.service(), omitted.committed()));
    assertTrue(omitted.getMessage().matches(".*has committed.*\"seats\".*do not repeat the work"), omitted.getMessage());
    assertEquals(List.of(true, false, false, false), branches.stream().map(Transaction.Branch::resultsOmitted).toList());
    assertEquals(List.of(List.of(Json.parse("\"ch_1\"")), List.of(Json.parse("1")), List.of()),
        branches.stream().skip(1).map(Transaction.Branch::results).toList());
    assertFalse(transaction.resultsOmitted());
  }

  @ParameterizedTest
  @EnumSource
  void replaysAndLookupsFail(Lookup how) throws IOException {
    assertThrows(ResultsOmittedException.class, lookUp(how, FLAGGED).branches().getFirst()::results);
    Transaction thin = lookUp(how, THIN);
    assertTrue(thin.resultsOmitted() && thin.isCommitted());
    assertNull(assertThrows(ResultsOmittedException.class, thin::branches).service());
  }

  @ParameterizedTest
  @CsvSource({"active,too large", "committed,the transaction is committed"})
  void stepFails(String state, String why) {
    failure(AssentException.class, why, () -> node.client().call(Differential.PATIENT, tx -> {
      node.script("operations", new Reply(200, """
          "transaction":{"id":"%s","state":"%s"},"results_omitted":true""".formatted(tx.id(), state)));
      return tx.now("seats", 1, String.class);
    }));
    assertEquals(List.of("transactions:begin", "operations", "rollback"), node.requests);
  }

  @Test
  void repeatedVoteWithoutResultsIsNotPending() throws Exception {
    String payload = "{\"op\":\"book\"}";
    String digest = HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(payload.getBytes(UTF_8)));
    Postgres server = Postgres.fromVariable("ASSENT_TEST_DSN");
    String name = "java_" + UUID.randomUUID().toString().replace("-", "");
    server.query("CREATE DATABASE " + name);
    try (HikariDataSource pool = server.database(name).pool(4);
        HttpClient http = HttpClient.newHttpClient();
        Listener listener = Participant.builder("seats", Database.of(pool)).operation("book", Json.class, (_, _) -> {}).build()
            .listen(new InetSocketAddress("127.0.0.1", 0), "/assent")) {
      List<String> bodies = new ArrayList<>();
      for (String phase : List.of("prepare", "prepare", "rollback")) {
        String call = """
            {"transaction":"%s","cluster":"%s","branch":1,"service":"seats","phase":"%s","count":1,"digest":"%s",
             "operations":[{"payload":%s}]}""".formatted(HOLDER, "a".repeat(32), phase, digest, payload);
        HttpRequest request = HttpRequest.newBuilder(URI.create(listener.url() + "/" + phase)).header("Content-Type", "application/json")
            .POST(BodyPublishers.ofString(call)).build();
        bodies.add(http.send(request, BodyHandlers.ofString()).body());
      }
      assertEquals(List.of("{\"vote\":\"yes\"}", "{\"vote\":\"yes\"}"), bodies.subList(0, 2));
    } finally {
      server.query("DROP DATABASE " + name + " WITH (FORCE)");
    }
  }
}
