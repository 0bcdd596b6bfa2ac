package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.github.assenttx.Assent;
import io.github.assenttx.Operation;
import io.github.assenttx.RejectedException;
import io.github.assenttx.TxOptions;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** The client against scripted nodes that are overloaded, slow or frozen. */
class LoadTest {
  private final ExecutorService callers = Executors.newCachedThreadPool();
  private final Node first = new Node();
  private final Node second = new Node();
  private final Assent assent = Assent.builder().endpoints(Web.url(first.server), Web.url(second.server)).build();

  LoadTest() throws IOException {}

  @AfterEach
  void stop() {
    callers.shutdownNow();
    first.server.stop(0);
    second.server.stop(0);
  }

  @Test
  void floodSpendsOnlyTheRetriesOfItsOwnService() throws Exception {
    submission("bank").call();
    // A request that times out spends no retry, so only a few are in flight at a time.
    CompletableFuture<String> ended = new CompletableFuture<>();
    while (received() <= 200 && !ended.isDone()) {
      long expected = received() + 10;
      for (int i = 0; i < 10; i++) {
        callers.submit(() -> ended.complete(submission("busy").call()));
      }
      Await.equal(expected, this::received);
    }
    assertEquals("OVERLOADED", ended.get(2, TimeUnit.MINUTES));
    assertTrue(received() > 100);
    for (Future<String> other : callers.invokeAll(Collections.nCopies(20, submission("quiet")))) {
      assertEquals("committed", other.get());
    }
  }

  @Test
  void interruptedCallsLeaveFrozenNodeAndLockWaitsDoNotLeadToOne() throws Exception {
    submission("bank").call();
    Node used = first.ids.isEmpty() ? second : first;
    Node spare = first.ids.isEmpty() ? first : second;
    spare.frozen = true;
    submission("waiting").call();
    assertEquals("interrupted", submitBriefly("locked"));
    assertEquals("committed", submission("bank").call());
    assertFalse(spare.paths.contains("/v1/transactions"));

    spare.frozen = false;
    used.frozen = true;
    Await.equal("committed", () -> submitBriefly("bank"));
  }

  @Test
  void newClientGetsPastFrozenNode() throws Exception {
    first.frozen = true;
    Await.equal("committed", () -> submitBriefly("bank"));
  }

  @Test
  void clientsSpreadOverTheNodes() {
    for (int i = 0; i < 40 && (first.ids.isEmpty() || second.ids.isEmpty()); i++) { // all choose alike once in 2^39 runs
      Assent.builder().endpoints(Web.url(first.server), Web.url(second.server)).build().submit(Operation.of("bank", 1));
    }
    assertFalse(first.ids.isEmpty());
    assertFalse(second.ids.isEmpty());
  }

  private long received() {
    return Stream.concat(first.ids.stream(), second.ids.stream()).distinct().count();
  }

  private Callable<String> submission(String service) {
    return () -> {
      try {
        return assent.submit(TxOptions.defaults().deadline(Duration.ofMinutes(10)), List.of(Operation.of(service, 1))).state();
      } catch (RejectedException e) {
        return e.reason();
      }
    };
  }

  private String submitBriefly(String service) throws Exception {
    try {
      return callers.invokeAny(List.of(submission(service)), 200, TimeUnit.MILLISECONDS);
    } catch (TimeoutException e) {
      return "interrupted";
    }
  }

  /** Responds to a submission as the name of its service says. */
  private static final class Node {
    final Set<String> ids = ConcurrentHashMap.newKeySet();
    final Set<String> paths = ConcurrentHashMap.newKeySet();
    final HttpServer server = Web.listen(0);
    volatile boolean frozen;

    Node() throws IOException {
      server.createContext("/", this::serve);
    }

    private void serve(HttpExchange exchange) throws IOException {
      paths.add(exchange.getRequestURI().getPath());
      if (frozen) {
        return;
      }
      exchange.getResponseHeaders().set("Assent-Cluster", "c");
      if (exchange.getRequestMethod().equals("GET")) {
        Web.respond(exchange, 200, "{}");
        return;
      }
      JsonNode submission = new ObjectMapper().readTree(exchange.getRequestBody());
      String id = submission.get("id").asText();
      String service = submission.get("operations").get(0).get("service").asText();
      boolean isFirst = ids.add(id);
      switch (isFirst || service.equals("busy") ? service : "a retry") {
        case "locked" -> { }
        case "waiting" -> Web.respond(exchange, 504, """
            {"details":[{"domain":"assent","reason":"OUTCOME_UNKNOWN"}]}""");
        case "busy", "quiet" -> Web.respond(exchange, 429, """
            {"details":[{"domain":"assent","reason":"OVERLOADED","metadata":{"service":"%s"}},{"retryDelay":"%s"}]}"""
            .formatted(service, service.equals("busy") ? "300s" : "0.100s"));
        default -> Web.respond(exchange, 200, "{\"id\":\"" + id + "\",\"state\":\"committed\"}");
      }
    }
  }
}
