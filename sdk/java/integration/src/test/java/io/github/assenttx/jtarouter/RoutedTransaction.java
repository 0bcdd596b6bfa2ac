package io.github.assenttx.jtarouter;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.Map;
import javax.sql.DataSource;
import org.apache.ibatis.session.TransactionIsolationLevel;
import org.apache.ibatis.transaction.Transaction;
import org.apache.ibatis.transaction.managed.ManagedTransaction;
import org.apache.ibatis.transaction.managed.ManagedTransactionFactory;

/**
 * Lets a MyBatis session follow the router. Under any JTA manager, the session would otherwise keep its first connection until the commit,
 * and send every statement to that database.
 */
class RoutedTransaction extends ManagedTransaction {
  private final DataSource router;
  private final Map<String, Connection> connections = new HashMap<>();

  static class Factory extends ManagedTransactionFactory {
    @Override
    public Transaction newTransaction(DataSource router, TransactionIsolationLevel level, boolean autoCommit) {
      return new RoutedTransaction(router);
    }
  }

  RoutedTransaction(DataSource router) {
    super(router, null, false);
    this.router = router;
  }

  @Override
  public Connection getConnection() throws SQLException {
    if (!connections.containsKey(Router.key())) {
      connections.put(Router.key(), router.getConnection());
    }
    return connections.get(Router.key());
  }

  @Override
  public void close() throws SQLException {
    for (Connection connection : connections.values()) {
      connection.close();
    }
  }
}
