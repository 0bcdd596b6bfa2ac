package io.github.assenttx;

import java.sql.Connection;

/** An isolation level, with its number in JDBC. */
enum JdbcIsolation {
  READ_UNCOMMITTED(Connection.TRANSACTION_READ_UNCOMMITTED),
  READ_COMMITTED(Connection.TRANSACTION_READ_COMMITTED),
  REPEATABLE_READ(Connection.TRANSACTION_REPEATABLE_READ),
  SERIALIZABLE(Connection.TRANSACTION_SERIALIZABLE);

  final int number;

  JdbcIsolation(int number) {
    this.number = number;
  }

  static JdbcIsolation of(int number) {
    for (JdbcIsolation level : values()) {
      if (level.number == number) {
        return level;
      }
    }
    throw new IllegalArgumentException(number + " is no isolation level: use a constant such as Connection.TRANSACTION_SERIALIZABLE");
  }

  /** Returns the statement that sets this level for one transaction. The server refuses it once that transaction has run a query. */
  String statement() {
    return "SET TRANSACTION ISOLATION LEVEL " + name().replace('_', ' ');
  }
}
