package io.github.assenttx.spring;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Checks {@link WriteDetector} on a server. All transactions share a session, so an earlier write must not count. */
public final class WriteDetection {
  private static final List<String> WRITES = List.of("INSERT INTO java_detected VALUES (1, 1), (2, 1)",
      "INSERT INTO java_detected SELECT id + 2, n FROM java_detected", "UPDATE java_detected SET n = 2 WHERE id = 1",
      "DELETE FROM java_detected WHERE id = 2");
  private static final List<String> READS = List.of("SELECT * FROM java_detected FOR UPDATE",
      "SELECT n, count(*) FROM java_detected GROUP BY n", "UPDATE java_detected SET n = 3 WHERE id = 99");

  private WriteDetection() {}

  public static void check(String url) {
    try (SingleConnectionDataSource source = new SingleConnectionDataSource(url, true)) {
      JdbcTemplate jdbc = new JdbcTemplate(source);
      jdbc.execute("CREATE TABLE java_detected (id int PRIMARY KEY, n int)");
      try {
        WRITES.forEach(sql -> assertDetects(jdbc, sql, true));
        READS.forEach(sql -> assertDetects(jdbc, sql, false));
        assertDetects(jdbc, "DELETE FROM java_detected", true);
      } finally {
        jdbc.execute("DROP TABLE java_detected");
      }
    }
  }

  private static void assertDetects(JdbcTemplate jdbc, String sql, boolean written) {
    new TransactionTemplate(new JdbcTransactionManager(jdbc.getDataSource())).executeWithoutResult(status -> {
      WriteDetector detector = assertDoesNotThrow(() -> WriteDetector.begin(status));
      jdbc.execute(sql);
      assertEquals(written, assertDoesNotThrow(detector::hasWritten), sql);
    });
  }
}
