package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;

/** Tests the registration with a scripted node. */
class RegistrationTest {
  private static final String CLUSTER = "a".repeat(32);

  @Test
  void zoneIsTrimmedAndChecked() {
    assertEquals("eu-1a", Settings.zone(" eu-1a\n"));
    assertThrows(IllegalArgumentException.class, () -> Settings.zone("a,b"));
  }

  @Test
  void rejectedFieldIsNotDropped() throws IOException {
    List<String> bodies = new CopyOnWriteArrayList<>();
    HttpServer node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext("/", exchange -> {
      try (exchange) {
        boolean registers = exchange.getRequestMethod().equals("PUT");
        if (registers) {
          bodies.add(new String(exchange.getRequestBody().readAllBytes(), UTF_8));
        }
        Json details = Json.of(List.of(Map.of("domain", "assent", "reason", "UNKNOWN_FIELD")));
        byte[] response = (registers ? Json.object("details", details) : Json.object("cluster", CLUSTER)).toString().getBytes(UTF_8);
        exchange.getResponseHeaders().set("Assent-Cluster", CLUSTER);
        exchange.sendResponseHeaders(registers ? 400 : 200, response.length);
        exchange.getResponseBody().write(response);
      }
    });
    node.start();
    try {
      Session session = Assent.builder().endpoints("http://127.0.0.1:" + node.getAddress().getPort()).build().session(null);
      Map<String, Object> onlyActions = Map.of("instance", "i", "http", Map.of("in_doubt", "u"));
      assertThrows(RejectedException.class, () -> Registration.start(session, "s", "i", onlyActions, "eu-1a", new RunningCalls()));
      assertEquals(List.of("{\"http\":{\"in_doubt\":\"u\"},\"instance\":\"i\",\"own_watermark\":true,\"zone\":\"eu-1a\"}"), bodies);
    } finally {
      node.stop(0);
    }
  }
}
