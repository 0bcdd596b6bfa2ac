package io.github.assenttx.spring;

import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.JdbcTransactionObjectSupport;
import org.springframework.jdbc.datasource.SmartDataSource;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Finds the {@link BoundConnection} of each transaction. It first notes what can no longer be seen once the transaction has begun. */
final class BoundConnections {
  private final DataSource source;
  private final boolean plainJdbc;
  private final boolean releasesEarly;
  /** The transactions whose connections are not the manager's to close. */
  private final Set<TransactionExecution> shared = Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));
  private final PoolDefaults defaults;

  BoundConnections(DataSource source, PlatformTransactionManager manager, boolean releasesEarly) {
    this.source = source;
    this.plainJdbc = manager instanceof DataSourceTransactionManager;
    this.releasesEarly = releasesEarly;
    this.defaults = new PoolDefaults(source);
  }

  void beforeBegin(TransactionExecution transaction) {
    if (isShared(source)) {
      shared.add(transaction);
    } else if (releasesEarly) {
      defaults.read();
    }
  }

  /** Returns null if the transaction that has just begun does not use the DataSource. */
  @Nullable BoundConnection find(TransactionExecution transaction) {
    if (!(TransactionSynchronizationManager.getResource(source) instanceof ConnectionHolder holder)) {
      return null;
    }
    return new BoundConnection(source, shared.remove(transaction) ? null : ownerOf(transaction), plainJdbc, holder, defaults.ifKnown());
  }

  /** Returns whether a transaction that begins now would use a connection that others may have. */
  static boolean isShared(DataSource source) {
    return source instanceof SmartDataSource || TransactionSynchronizationManager.hasResource(source);
  }

  static @Nullable JdbcTransactionObjectSupport ownerOf(TransactionExecution transaction) {
    return transaction instanceof DefaultTransactionStatus status && status.getTransaction() instanceof JdbcTransactionObjectSupport support
        ? support : null;
  }
}
