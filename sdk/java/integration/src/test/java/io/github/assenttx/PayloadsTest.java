package io.github.assenttx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.boot.SpringBootVersion;

/** Tests the default codec. Under Spring Boot 4, both versions of Jackson are on the class path. */
class PayloadsTest {
  record Order(JsonNode details) {}

  record Primitives(boolean a, byte b, char c, short d, int e, long f, float g, double h, Long optional) {}

  @Test
  void missingPrimitiveIsNotTakenForZero() {
    Payloads payloads = new Payloads(null);
    Primitives value = new Primitives(true, (byte) 1, 'c', (short) 2, 3, 4, 5, 6, null);
    Map<String, Json> members = new HashMap<>(payloads.encode(value).members());
    members.remove("optional");
    assertEquals(value, payloads.decode(Json.of(members), Primitives.class));
    for (String name : members.keySet()) {
      Map<String, Json> others = new HashMap<>(members);
      others.remove(name);
      assertThrows(IllegalArgumentException.class, () -> payloads.decode(Json.of(others), Primitives.class), name);
    }
  }

  @Test
  void treeOfJackson2IsNeverWrittenAsABean() {
    JsonNode tree = JsonNodeFactory.instance.objectNode().put("amount", 30);
    Payloads payloads = new Payloads(null);
    Map.of(tree, "{\"amount\":30}", new Order(tree), "{\"details\":{\"amount\":30}}", List.of(tree.get("amount")), "[30]")
        .forEach((value, text) -> {
          assertEquals(text, new Jackson2Codec().encode(value));
          if (SpringBootVersion.getVersion().startsWith("3.")) {
            assertEquals(text, payloads.encode(value).toString());
          } else {
            String message = assertThrows(IllegalArgumentException.class, () -> payloads.encode(value)).getMessage();
            assertTrue(message.contains("Jackson2Codec"), message);
          }
        });
  }
}
