package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;

/** An own branch on PostgreSQL. Its entry returns the statements that seal and prepare it; see sdk/sql/README.md. */
final class PostgresBranch {
  private static final String BEGIN = "SELECT current_setting('transaction_isolation'), assent_v1.begin_own(?, ?, ?, ?, ?, ?, ?, ?)";
  private static final String COUNT_STEP =
      "SELECT set_config('assent.steps', (coalesce(nullif(current_setting('assent.steps', true), ''), '0')::int + 1)::text, true)";

  private final Connection connection;
  private String script = "";

  PostgresBranch(Connection connection) {
    this.connection = connection;
  }

  /** Returns the branch's isolation level. {@code before} is empty or a statement with a semicolon, which shares the round trip. */
  Database.Isolation enter(Json ticket, String before) throws SQLException {
    List<String> row = Sql.firstRow(connection, before + BEGIN, List.of(
        ticket.get("service").string(), ticket.get("cluster").string(), ticket.get("identity").string(), ticket.get("token").string(),
        ticket.get("transaction").string(), number(ticket, "branch"), number(ticket, "shards"), number(ticket, "timeout_ms")));
    script = row.get(1);
    return Sql.isolation(row.get(0));
  }

  private static Long number(Json ticket, String member) {
    return Long.valueOf(ticket.get(member).string());
  }

  /** See {@link StepCounter}. */
  int countStep() throws SQLException {
    return Integer.parseInt(String.valueOf(Sql.firstValue(connection, COUNT_STEP)));
  }

  /** Seals and prepares in one round trip. It fails with AS007 if a step is rolled back. */
  void prepare(int steps) throws SQLException {
    Sql.execute(connection, steps == 0 ? script : "CALL assent_v1.check_steps(" + steps + "); " + script);
  }

  /**
   * Returns false if an error of {@link #prepare} proves that nothing is prepared. The other errors come from the connection, the driver, a
   * cancellation or a failing server, and may have followed the PREPARE.
   */
  static boolean mayHavePrepared(SQLException error) {
    String state = error.getSQLState();
    return state == null || !state.equals("25P02") && state.matches("|(08|25|57|58|99|F0|XX)...");
  }
}
