package io.github.assenttx.spring;

import jakarta.persistence.EntityManager;
import java.util.List;
import org.hibernate.FlushMode;
import org.hibernate.engine.spi.SessionImplementor;
import org.springframework.dao.support.DataAccessUtils;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.vendor.HibernateJpaDialect;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Runs the work that Hibernate defers to its own commit, which comes too late for a branch or a mark. That includes the version checks
 * and increments of the optimistic lock modes. This class needs Hibernate and Spring ORM.
 */
final class HibernateCompletion {
  private HibernateCompletion() {}

  /** Flush first. Hibernate removes the work from its queue, so its commit does not repeat it. */
  static void run() {
    // A copy, because the work may bind further resources.
    for (Object resource : List.copyOf(TransactionSynchronizationManager.getResourceMap().values())) {
      if (resource instanceof EntityManagerHolder holder) {
        complete(holder.getEntityManager());
      }
    }
  }

  /** Returns whether a session's commit would leave its changed entities unwritten. */
  static boolean flushesManually() {
    return TransactionSynchronizationManager.getResourceMap().values().stream().anyMatch(resource ->
        resource instanceof EntityManagerHolder holder && holder.getEntityManager().isOpen()
            && holder.getEntityManager().getDelegate() instanceof SessionImplementor session
            && session.getHibernateFlushMode() == FlushMode.MANUAL);
  }

  private static void complete(EntityManager entities) {
    if (entities.isOpen() && entities.getDelegate() instanceof SessionImplementor session && session.isTransactionInProgress()) {
      try {
        session.getActionQueue().beforeTransactionCompletion();
      } catch (RuntimeException e) { // callers expect the same exceptions as from a commit
        throw DataAccessUtils.translateIfNecessary(e, new HibernateJpaDialect());
      }
    }
  }
}
