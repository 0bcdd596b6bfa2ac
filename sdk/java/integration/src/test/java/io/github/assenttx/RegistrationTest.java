package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;

/** Tests the registration with a cluster that is too old for the optional fields. */
class RegistrationTest {
  private static final String CLUSTER = "a".repeat(32);

  @Test
  void olderNodeGetsThePlainRegistration() throws IOException {
    addsFieldsAfterUpgrade("UNKNOWN_FIELD", 400);
  }

  @Test
  void mixedClusterGetsThePlainRegistration() throws IOException {
    addsFieldsAfterUpgrade("UPGRADE_PENDING", 503);
  }

  @Test
  void zoneIsTrimmedAndChecked() {
    assertEquals("eu-1a", Settings.zone(" eu-1a\n"));
    assertThrows(IllegalArgumentException.class, () -> Settings.zone("a,b"));
  }

  private static void addsFieldsAfterUpgrade(String reason, int status) throws IOException {
    List<String> accepted = new CopyOnWriteArrayList<>();
    AtomicBoolean upgraded = new AtomicBoolean();
    HttpServer node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext("/", exchange -> {
      try (exchange) {
        String body = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
        boolean rejects = body.contains("own_watermark") && !upgraded.get();
        if (!rejects && exchange.getRequestMethod().equals("PUT")) {
          accepted.add(body);
        }
        Json details = Json.of(List.of(Map.of("domain", "assent", "reason", reason)));
        byte[] response = (rejects ? Json.object("details", details) : Json.object("cluster", CLUSTER)).toString().getBytes(UTF_8);
        exchange.getResponseHeaders().set("Assent-Cluster", CLUSTER);
        exchange.sendResponseHeaders(rejects ? status : 200, response.length);
        exchange.getResponseBody().write(response);
      }
    });
    node.start();
    Assent assent = Assent.builder().endpoints("http://127.0.0.1:" + node.getAddress().getPort()).build();
    Map<String, Object> onlyActions = Map.of("instance", "i", "http", Map.of("in_doubt", "u"));
    try (Registration registration = Registration.start(assent.session(null), "s", "i", onlyActions, "eu-1a")) {
      assertTrue(registration.isRegistered());
      registration.refresh(false);
      upgraded.set(true);
      registration.refresh(false);
      registration.refresh(false);
      String complete = "{\"http\":{\"in_doubt\":\"u\"},\"instance\":\"i\",\"own_watermark\":true,\"zone\":\"eu-1a\"}";
      assertEquals(List.of("{\"instance\":\"i\"}", complete), accepted);
    } finally {
      node.stop(0);
    }
  }
}
