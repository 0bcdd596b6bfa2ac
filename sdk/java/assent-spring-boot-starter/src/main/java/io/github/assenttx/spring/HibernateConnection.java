package io.github.assenttx.spring;

import java.sql.Connection;
import java.util.Optional;
import org.hibernate.SessionEventListener;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.resource.jdbc.spi.LogicalConnectionImplementor;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Takes a connection from the session that would keep it until it closes. This class needs Hibernate and Spring ORM. */
final class HibernateConnection {
  private HibernateConnection() {}

  /** Returns whether a session has the connection, but no transaction. */
  static boolean isIdle(Connection connection) {
    return owner(connection).isPresent();
  }

  /** Returns whether a session has begun a transaction, but will connect only for its first statement. */
  static boolean isDelayed() {
    return TransactionSynchronizationManager.getResourceMap().values().stream().anyMatch(resource ->
        resource instanceof EntityManagerHolder holder && holder.getEntityManager().isOpen()
            && holder.getEntityManager().getDelegate() instanceof SessionImplementor session && session.isTransactionInProgress()
            && !session.getJdbcCoordinator().getLogicalConnection().isPhysicallyConnected());
  }

  /** Runs the step before each statement that the transaction's session prepares, for as long as the session is open. */
  static void beforeStatements(Runnable step) {
    HibernateCompletion.sessions().stream().filter(SessionImplementor::isTransactionInProgress)
        .forEach(session -> session.addEventListeners(new StatementListener(step)));
  }

  private record StatementListener(Runnable step) implements SessionEventListener {
    @Override
    public void jdbcPrepareStatementStart() {
      step.run();
    }
  }

  static void disconnect(Connection connection) {
    owner(connection).ifPresent(LogicalConnectionImplementor::manualDisconnect);
  }

  /** Disconnects a request's open-in-view session, unless a stream still reads from it. The session connects again on demand. */
  static void disconnectView(PlatformTransactionManager manager) {
    if (manager instanceof JpaTransactionManager jpa
        && TransactionSynchronizationManager.getResource(jpa.getResourceFactory()) instanceof EntityManagerHolder holder
        && !holder.isSynchronizedWithTransaction()) {
      idle(holder).filter(logical -> !logical.getResourceRegistry().hasRegisteredResources())
          .ifPresent(LogicalConnectionImplementor::manualDisconnect);
    }
  }

  private static Optional<LogicalConnectionImplementor> owner(Connection connection) {
    return TransactionSynchronizationManager.getResourceMap().values().stream().flatMap(resource -> idle(resource).stream())
        .filter(logical -> logical.getPhysicalConnection() == connection).findAny();
  }

  /** Returns the connection of a resource that is a connected session without a transaction. */
  private static Optional<LogicalConnectionImplementor> idle(Object resource) {
    if (resource instanceof EntityManagerHolder holder && holder.getEntityManager().isOpen()
        && holder.getEntityManager().getDelegate() instanceof SessionImplementor session && !session.isTransactionInProgress()) {
      return Optional.of(session.getJdbcCoordinator().getLogicalConnection()).filter(LogicalConnectionImplementor::isPhysicallyConnected);
    }
    return Optional.empty();
  }
}
