package io.github.assenttx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Omitted results do not affect a program that ignores them. */
class TransactionTest {
  private static final String FLAGGED = """
      {"id":"a","state":"committed","branches":[{"service":"seats","results_omitted":true}]}""";
  private static final String THIN = """
      {"id":"a","state":"committed","branches":[],"results_omitted":true}""";
  /** Under Spring Boot 4, the default codec has Jackson 3. */
  private static final List<Payloads> MAPPERS = List.of(new Payloads(null), new Payloads(new Jackson2Codec()));

  @ParameterizedTest
  @ValueSource(strings = {FLAGGED, THIN})
  void canBePrintedComparedAndSerialized(String view) {
    Transaction transaction = Transaction.of(Json.parse(view));
    Transaction again = Transaction.of(Json.parse(view));
    assertTrue(transaction.toString().contains("=<omitted>"), transaction::toString);
    assertEquals(transaction, again);
    assertEquals(transaction.hashCode(), again.hashCode());
    for (Payloads mapper : MAPPERS) {
      Json json = mapper.encode(transaction);
      Json flagged = view.equals(THIN) ? json : json.get("branches").elements().getFirst();
      assertTrue(flagged.get("resultsOmitted").isTrue(), json::toString);
      assertTrue(flagged.get(view.equals(THIN) ? "branches" : "results").isNull(), json::toString);
    }
  }

  @Test
  void wholeBranchIsSerializedAsItsComponents() {
    Transaction.Branch branch = new Transaction.Branch("seats", "committed", "prepare", List.of());
    Json expected = Json.object("service", "seats", "state", "committed", "when", "prepare", "results", List.of());
    for (Payloads mapper : MAPPERS) {
      assertEquals(expected.sorted(), mapper.encode(branch).sorted());
      assertEquals(branch, mapper.decode(expected, Transaction.Branch.class));
    }
  }
}
