package io.github.assenttx.benchmark;

import jakarta.transaction.TransactionManager;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import javax.sql.DataSource;

/** Moves one unit from an account on the first server to an account on the second. */
interface Transfer {
  void run(int from, int to) throws Exception;

  static Transfer withJdbc(TransactionManager manager, DataSource first, DataSource second) {
    return (from, to) -> {
      manager.begin();
      try {
        change(first, from, -1);
        change(second, to, 1);
      } catch (SQLException | RuntimeException e) {
        manager.rollback();
        throw e;
      }
      manager.commit();
    };
  }

  private static void change(DataSource source, int account, int amount) throws SQLException {
    try (Connection connection = source.getConnection();
        PreparedStatement update = connection.prepareStatement("UPDATE account SET balance = balance + ? WHERE id = ?")) {
      update.setInt(1, amount);
      update.setInt(2, account);
      update.executeUpdate();
    }
  }
}
