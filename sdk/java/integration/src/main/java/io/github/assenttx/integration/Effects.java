package io.github.assenttx.integration;

import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.github.assenttx.Declined;
import io.github.assenttx.ExternalCall;
import io.github.assenttx.Json;
import io.github.assenttx.Refusal;
import java.io.IOException;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;

/** The operations of docs/reference/conformance.md, on top of an adapter's way to write. */
interface Effects {
  ObjectMapper MAPPER = new ObjectMapper().enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);
  String FEATURES = "{\"features\":[\"forget\",\"incarnations\",\"one_cluster\",\"external\",\"shared_pool\",\"codes\",\"positions\","
      + "\"contracts\"]}";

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
            execute(db, "SELECT no_such_column");
          }
        } catch (SQLException | RuntimeException e) {
          // Ignoring the error is the point of these operations.
        }
      }
      default -> throw Refusal.withCode("declined", "refused");
    }
    return payload;
  }

  /** The payload of the external action. */
  @JsonIgnoreProperties(ignoreUnknown = true)
  record Charge(String op, String marker) {}

  /** Its result. */
  record Charged(String key, String marker) {}

  static Charged charge(ExternalCall call, Charge charge) throws IOException {
    return switch (charge.op()) {
      case "add" -> new Charged(call.idempotencyKey(), charge.marker());
      case "throw" -> throw new IOException("out of order");
      default -> throw Refusal.withCode("declined", "refused");
    };
  }

  static void refund(ExternalCall call, Charge charge) throws IOException {
    if (!new Charged(call.actionKey(), charge.marker()).equals(call.result(Charged.class))
        || call.idempotencyKey().equals(call.actionKey())) {
      throw new IOException("the undo does not match its action");
    }
  }

  /** The payload of the typed handlers. */
  record Bill(@JsonProperty(required = true) String marker, int amount, Address address, List<Line> lines, Map<String, Price> prices,
      Notes notes) {}

  /** A closed part of a bill. */
  record Address(String city) {}

  /** An element of a bill's list. */
  record Line(String sku) {}

  /** A value of a bill's map. */
  record Price(int cents) {}

  /** An open part of a bill. */
  @JsonIgnoreProperties(ignoreUnknown = true)
  record Notes(String text) {}

  /** What the undos need of a bill, and the result of a payment. */
  record Marked(@JsonProperty(required = true) String marker) {}

  static Marked pay(Bill bill) {
    if (bill.amount() < 0) {
      throw Declined.withCode("card_declined", "the card was declined");
    }
    if (bill.amount() == 0) {
      throw new Refusal("there is nothing to pay");
    }
    return new Marked(bill.marker());
  }

  /** Waits for all prepared branches, on a connection of the application's pool. */
  static String block(DataSource source) throws SQLException {
    try (Connection db = source.getConnection()) {
      Postgres.update(db, "DO $$ BEGIN LOCK TABLE conformance_effect IN SHARE MODE; END $$");
      return "{}";
    }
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
