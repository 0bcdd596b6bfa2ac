package io.github.assenttx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;

/** An agent recovers only the branches whose XIDs it can parse. */
class JointIdentityTest {
  @Test
  void xidsAreThoseOfTheAgents() throws IOException {
    List<Json> vectors = Json.parse(Files.readString(Path.of("../../../internal/protocol/joint/testdata/xids.json"))).elements();
    assertFalse(vectors.isEmpty());
    for (Json vector : vectors) {
      assertEquals("'" + vector.get("gtrid").string() + "','" + vector.get("bqual").string() + "'," + vector.get("format_id"),
          identity(vector, "decider").xid(vector.get("id").string(), identity(vector, "branch")));
    }
  }

  private static JointIdentity identity(Json vector, String role) {
    Json database = vector.get(role);
    return new JointIdentity(vector.get("cluster").string(), database.get("service").string(), database.get("identity").string(),
        database.get("digest").string(), "shop", false, vector.get("qualifier").string());
  }
}
