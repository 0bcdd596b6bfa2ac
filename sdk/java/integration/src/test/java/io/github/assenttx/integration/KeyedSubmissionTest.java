package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import io.github.assenttx.Assent;
import io.github.assenttx.Json;
import io.github.assenttx.Operation;
import io.github.assenttx.OutcomeUnknownException;
import io.github.assenttx.RejectedException;
import io.github.assenttx.TxOptions;
import java.math.BigDecimal;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;

class KeyedSubmissionTest {
  @Test
  void canBeRepeatedFromAnotherProcess() throws Exception {
    AtomicReference<String> body = new AtomicReference<>("");
    HttpServer gateway = Web.listen(0);
    gateway.createContext("/", exchange -> {
      body.set(new String(exchange.getRequestBody().readAllBytes(), UTF_8));
      exchange.getResponseHeaders().set("Assent-Cluster", "c");
      exchange.sendResponseHeaders(403, -1);
      exchange.close();
    });
    String raw = "{\"z\":1,\"y\":2}";
    Object line = new TreeMap<>(Map.of("a", new BigDecimal("1.50"), "b", BigDecimal.TEN)).descendingMap();
    List<Operation> operations = List.of(Operation.of("shop", Map.of("lines", List.of(line))), Operation.of("bank", Json.parse(raw)));
    try {
      Assent assent = Assent.builder().endpoints(Web.url(gateway)).build();
      TxOptions options = TxOptions.defaults().idempotencyKey("k");
      failure(OutcomeUnknownException.class, "same idempotency key", () -> assent.submit(options, operations));
    } finally {
      gateway.stop(0);
    }
    assertTrue(body.get().contains("{\"lines\":[{\"a\":1.50,\"b\":10}]}"), body::get);
    assertTrue(body.get().contains(raw), body::get);
  }

  @Test
  void lookupReportsKeyInUseAfterLostResponse() throws Exception {
    AtomicInteger lookups = new AtomicInteger();
    HttpServer node = Web.listen(0);
    node.createContext("/", exchange -> {
      exchange.getResponseHeaders().set("Assent-Cluster", "c");
      exchange.getResponseHeaders().set("Retry-After", "3600"); // longer than the call may take
      if (exchange.getRequestURI().getPath().equals("/v1/cluster") || lookups.getAndIncrement() == 0) {
        Web.respond(exchange, 502, "{}");
      } else {
        Web.respond(exchange, 409, "{\"details\":[{\"domain\":\"assent\",\"reason\":\"IDEMPOTENCY_KEY_IN_USE\"}]}");
      }
    });
    try {
      Assent assent = Assent.builder().endpoints(Web.url(node)).build();
      failure(RejectedException.class, "IDEMPOTENCY_KEY_IN_USE", () -> assent.outcome("k", Duration.ofMinutes(10)));
    } finally {
      node.stop(0);
    }
  }
}
