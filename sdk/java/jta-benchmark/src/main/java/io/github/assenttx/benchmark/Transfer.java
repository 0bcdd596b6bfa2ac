package io.github.assenttx.benchmark;

import io.github.assenttx.Assent;
import io.github.assenttx.Lock;
import io.github.assenttx.Operation;
import io.github.assenttx.TxOptions;
import jakarta.transaction.TransactionManager;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import javax.sql.DataSource;

/** Moves one unit from an account on the first server to an account on the second. */
interface Transfer {
  /** Narayana's default timeout. */
  Duration PATIENCE = Duration.ofMinutes(1);
  TxOptions PATIENT = TxOptions.defaults().timeout(PATIENCE);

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

  /** Declares both changes in one request. */
  static Transfer declared(Assent client, Server first, Server second) {
    return (from, to) -> client.submit(PATIENT, List.of(declare(first, "debit", from), declare(second, "credit", to)));
  }

  /** Debits with the application's own SQL in a local commit, and declares the credit. */
  static Transfer local(Assent client, Server first, DataSource pool, Server second) {
    return (from, to) -> client.commit(first.service(), pool, (connection, operations) -> {
      operations.add(PATIENT, declare(second, "credit", to));
      return update(connection, from, -1);
    });
  }

  /** Runs both statements in own branches. A thread has only one, so the second joins from another thread, as a called service would. */
  static Transfer own(Assent first, Assent second) {
    ExecutorService threads = Executors.newCachedThreadPool();
    return (from, to) -> first.run(locking(from).lockAtBegin(), tx -> {
      update(tx.db(), from, -1);
      Map<String, String> headers = tx.headers();
      threads.submit(() -> second.join(headers::get, locking(to), joined -> update(joined.db(), to, 1))).get();
    });
  }

  private static TxOptions locking(int account) {
    return TxOptions.locking(Lock.exclusive("account/" + account)).timeout(PATIENCE);
  }

  private static Operation declare(Server server, String name, int account) {
    return Operation.of(server.service(), Map.of("op", name, "account", account, "amount", 1));
  }

  private static void change(DataSource source, int account, int amount) throws SQLException {
    try (Connection connection = source.getConnection()) {
      update(connection, account, amount);
    }
  }

  private static int update(Connection connection, int account, int amount) throws SQLException {
    try (PreparedStatement update = connection.prepareStatement("UPDATE account SET balance = balance + ? WHERE id = ?")) {
      update.setInt(1, amount);
      update.setInt(2, account);
      return update.executeUpdate();
    }
  }
}
