package io.github.assenttx.spring;

import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;

/** Recognizes a transaction that connects only for its first statement, so that the application may choose its tenant until then. */
final class LazyConnections {
  private final DataSource source;
  private final Warnings warnings;

  LazyConnections(DataSource source, Warnings warnings) {
    this.source = source;
    this.warnings = warnings;
  }

  DataSource source() {
    return source;
  }

  /** Unlike {@link #isLazy}, this does not need a transaction. */
  boolean mayBeLazy() {
    return routes(source) || wraps(source, LazyConnectionDataSourceProxy.class);
  }

  /** Returns whether the transaction that has just begun is lazy. */
  static boolean isLazy(DataSource source) {
    return wraps(source, LazyConnectionDataSourceProxy.class)
        || routes(source) && SpringTransaction.HAS_HIBERNATE && HibernateConnection.isDelayed();
  }

  /** Call it when Assent is about to use the connection. It cannot tell whether the routing key is final, so it only warns. */
  void beforeConnect() {
    if (routes(source) && isLazy(source)) {
      warnings.log("LAZY_ROUTING: the DataSource chooses its database at the first statement, and Assent sends one when a branch begins, "
          + "when a call reserves first, and in LocalCommits.add: set the routing key before those");
    }
  }

  private static boolean routes(DataSource source) {
    return wraps(source, AbstractRoutingDataSource.class);
  }

  private static boolean wraps(DataSource source, Class<?> type) {
    try {
      return source.isWrapperFor(type);
    } catch (SQLException | RuntimeException e) { // a routing source asks its current target, and may have none
      return false;
    }
  }
}
