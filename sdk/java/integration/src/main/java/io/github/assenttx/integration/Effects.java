package io.github.assenttx.integration;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.github.assenttx.Json;
import io.github.assenttx.Refusal;
import java.io.IOException;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import javax.sql.DataSource;

/** The operations of docs/reference/conformance.md, on top of an adapter's way to write. */
interface Effects {
  ObjectMapper MAPPER = new ObjectMapper().enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);
  String FEATURES = "{\"features\":[\"forget\",\"incarnations\",\"one_cluster\"]}";

  void insert(Connection db, String marker, int amount) throws SQLException;

  void execute(Connection db, String sql) throws SQLException;

  void commit(Connection db) throws SQLException;

  default Json perform(Connection db, Json payload) throws Exception {
    JsonNode fields = MAPPER.readTree(payload.toString());
    String marker = marker(payload);
    insert(db, marker, 1);
    switch (fields.path("op").asText()) {
      case "add" -> { }
      case "throw" -> throw new IOException("out of order");
      case "slow" -> Thread.sleep(fields.path("ms").asLong());
      case "violate" -> insert(db, marker, 0);
      case "conflict" -> execute(db, "DO $$ BEGIN RAISE lock_not_available; END $$");
      case "swallow", "commit" -> {
        try {
          if (fields.path("op").asText().equals("commit")) {
            commit(db);
          } else {
            execute(db, "SELECT 1/0");
          }
        } catch (SQLException | RuntimeException e) {
          // Ignoring the error is the point of these operations.
        }
      }
      default -> throw new Refusal("refused");
    }
    return payload;
  }

  static String marker(Json payload) throws IOException {
    JsonNode marker = MAPPER.readTree(payload.toString()).path("marker");
    if (!marker.isTextual()) {
      throw new Refusal("the marker is not a string");
    }
    return marker.asText();
  }

  static String sum(DataSource source, String marker) throws SQLException {
    try (Connection db = source.getConnection();
        PreparedStatement query = db.prepareStatement("SELECT coalesce(sum(amount), 0) FROM conformance_effect WHERE marker = ?")) {
      query.setString(1, marker);
      ResultSet row = query.executeQuery();
      row.next();
      return row.getString(1);
    }
  }
}
