package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.WeakHashMap;
import javax.sql.DataSource;

/** Sends several statements to MySQL in one round trip, if the application has turned that on in its driver. */
final class MultiQueries {
  /** A proxy may reject what the driver allows, so each pool is probed once. */
  private static final Map<DataSource, Boolean> PROBED = Collections.synchronizedMap(new WeakHashMap<>());

  private MultiQueries() {}

  static boolean areAllowed(DataSource source, Connection connection) throws SQLException {
    String url = connection.getMetaData().getURL(); // read each time, because a routing DataSource has several
    if (url == null || !url.contains("allowMultiQueries=true")) {
      return false;
    }
    Boolean allowed = PROBED.get(source);
    if (allowed == null) {
      allowed = probe(connection);
      PROBED.put(source, allowed);
    }
    return allowed;
  }

  private static boolean probe(Connection connection) {
    try {
      execute(connection, List.of("SET @assent_check = 0", "SET @assent_check = 1"));
      return true;
    } catch (SQLException e) {
      Assent.LOG.log(Level.DEBUG, "own branches will send one statement in each request", e);
      return false;
    }
  }

  /** Runs statements that return no rows, up to the first that fails. Unless it throws, the server has responded to each. */
  static void execute(Connection connection, List<String> statements) throws SQLException {
    try (Statement request = Sql.statement(connection)) {
      request.execute(String.join("; ", statements));
      for (int i = 1; i < statements.size(); i++) {
        if (!request.getMoreResults() && request.getUpdateCount() == -1) {
          throw new SQLException("the server has not responded to every statement of a request: remove allowMultiQueries from the URL");
        }
      }
    }
  }
}
