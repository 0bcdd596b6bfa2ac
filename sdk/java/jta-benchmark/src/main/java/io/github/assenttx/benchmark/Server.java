package io.github.assenttx.benchmark;

import java.net.URI;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;

/** A database on a local PostgreSQL or MySQL server, and the name of its agent. */
record Server(String service, URI dsn) {
  /** Distinguishes this program's sessions from the agent's. */
  static final String APPLICATION = "benchmark";

  boolean isMySql() {
    return dsn.getScheme().equals("mysql");
  }

  /** Creates a database on the MySQL server that this URL names, and returns that database. */
  Server createDatabase(String name) throws SQLException {
    try (Connection connection = connect()) {
      query(connection, "CREATE DATABASE " + name);
    }
    return new Server(service, dsn.resolve("/" + name));
  }

  String jdbcUrl() {
    if (isMySql()) {
      return "jdbc:mysql://" + dsn.getHost() + ":" + dsn.getPort() + dsn.getPath() + "?user=" + dsn.getUserInfo() + "&sslMode=DISABLED";
    }
    return "jdbc:postgresql://" + dsn.getHost() + ":" + dsn.getPort() + dsn.getPath() + "?user=" + dsn.getUserInfo()
        + "&sslmode=disable&ApplicationName=" + APPLICATION;
  }

  Connection connect() throws SQLException {
    return DriverManager.getConnection(jdbcUrl());
  }

  /** Runs SQL, and returns the first column of its rows. */
  static List<Long> query(Connection connection, String sql) throws SQLException {
    List<Long> values = new ArrayList<>();
    try (Statement statement = connection.createStatement()) {
      if (statement.execute(sql)) {
        for (ResultSet rows = statement.getResultSet(); rows.next(); ) {
          values.add(rows.getLong(1));
        }
      }
    }
    return values;
  }
}
