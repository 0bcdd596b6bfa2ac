package io.github.assenttx.test;

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A temporary database on a PostgreSQL server. */
final class TestDatabase implements AutoCloseable {
  private static final Pattern URL = Pattern.compile("(jdbc:postgresql://[^/?]*)(?:/[^?]*)?(\\?.*|)");

  private final String name = "assent_test_" + UUID.randomUUID().toString().replace("-", "");
  private final String serverUrl;
  private final String url;

  TestDatabase(String serverUrl) throws SQLException {
    Matcher parts = URL.matcher(serverUrl);
    if (!parts.matches()) {
      throw new IllegalArgumentException("the server's URL must look like jdbc:postgresql://HOST:PORT/postgres?user=NAME");
    }
    this.serverUrl = serverUrl;
    this.url = parts.group(1) + "/" + name + parts.group(2);
    execute(serverUrl, "CREATE DATABASE " + name);
  }

  String url() {
    return url;
  }

  /** A database with prepared transactions cannot be dropped. */
  @Override
  public void close() throws SQLException {
    for (String gid : execute(url, "SELECT quote_literal(gid) FROM pg_prepared_xacts WHERE database = current_database()")) {
      execute(url, "ROLLBACK PREPARED " + gid);
    }
    execute(serverUrl, "DROP DATABASE " + name + " WITH (FORCE)");
  }

  /** Returns the first column of the rows, if the statement has any. */
  private static List<String> execute(String url, String sql) throws SQLException {
    List<String> values = new ArrayList<>();
    try (Connection db = DriverManager.getConnection(url); Statement statement = db.createStatement()) {
      if (statement.execute(sql)) {
        for (ResultSet rows = statement.getResultSet(); rows.next(); ) {
          values.add(rows.getString(1));
        }
      }
    }
    return values;
  }
}
