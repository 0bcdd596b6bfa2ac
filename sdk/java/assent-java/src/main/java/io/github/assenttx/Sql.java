package io.github.assenttx;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Collections;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/** Calls the functions of the schema assent_v1, and reads the server's errors. */
final class Sql {
  private static final int MAX_CAUSES = 32;

  private Sql() {}

  /** Calls a function. {@code before} is empty or a statement with a semicolon, which shares the round trip. */
  static Json call(Connection connection, String before, String function, Json... arguments) throws SQLException {
    String parameters = String.join(", ", Collections.nCopies(arguments.length, "?"));
    try (PreparedStatement statement = connection.prepareStatement(before + "SELECT assent_v1." + function + "(" + parameters + ")")) {
      for (int i = 0; i < arguments.length; i++) {
        statement.setString(i + 1, arguments[i].toString());
      }
      if (!statement.execute()) {
        statement.getMoreResults();
      }
      try (ResultSet row = statement.getResultSet()) {
        row.next();
        return Json.parse(row.getString(1));
      }
    } catch (SQLException e) {
      if ("25006".equals(e.getSQLState())) { // the connection leads to a standby, so the pool must not keep it
        connection.abort(Runnable::run);
      }
      throw e;
    }
  }

  static void execute(Connection connection, String sql) throws SQLException {
    try (Statement statement = connection.createStatement()) {
      statement.setEscapeProcessing(false);
      statement.execute(sql);
    }
  }

  /** Returns the first matching cause, which frameworks wrap in exceptions of their own. */
  static <T extends Throwable> @Nullable T cause(Throwable failure, Class<T> type, Predicate<T> matches) {
    Throwable next = failure;
    for (int i = 0; next != null && i < MAX_CAUSES; i++, next = next.getCause()) {
      if (type.isInstance(next) && matches.test(type.cast(next))) {
        return type.cast(next);
      }
    }
    return null;
  }

  /** Returns the server's primary message, without its severity and without the detail, which may contain data. */
  static String message(SQLException e) {
    return String.valueOf(e.getMessage()).lines().findFirst().orElse("").replaceFirst("^\\p{Lu}+: ", "");
  }
}
