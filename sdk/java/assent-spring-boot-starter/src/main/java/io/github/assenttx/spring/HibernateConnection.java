package io.github.assenttx.spring;

import java.sql.Connection;
import java.util.Optional;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.resource.jdbc.spi.LogicalConnectionImplementor;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Takes a connection from the session that would keep it until it closes. This class needs Hibernate and Spring ORM. */
final class HibernateConnection {
  private HibernateConnection() {}

  /** Returns whether a session has the connection, but no transaction. */
  static boolean isIdle(Connection connection) {
    return owner(connection).isPresent();
  }

  static void disconnect(Connection connection) {
    owner(connection).ifPresent(LogicalConnectionImplementor::manualDisconnect);
  }

  private static Optional<LogicalConnectionImplementor> owner(Connection connection) {
    for (Object resource : TransactionSynchronizationManager.getResourceMap().values()) {
      if (resource instanceof EntityManagerHolder holder && holder.getEntityManager().isOpen()
          && holder.getEntityManager().getDelegate() instanceof SessionImplementor session && !session.isTransactionInProgress()) {
        LogicalConnectionImplementor logical = session.getJdbcCoordinator().getLogicalConnection();
        if (logical.isPhysicallyConnected() && logical.getPhysicalConnection() == connection) {
          return Optional.of(logical);
        }
      }
    }
    return Optional.empty();
  }
}
