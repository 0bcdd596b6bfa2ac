package io.github.assenttx.spring;

import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.hibernate.FlushMode;
import org.hibernate.engine.spi.SessionImplementor;
import org.jspecify.annotations.Nullable;
import org.springframework.dao.support.DataAccessUtils;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.vendor.HibernateJpaDialect;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.support.ResourceTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Runs the work that Hibernate defers to its own commit, which comes too late for a branch or a mark. That includes the version checks
 * and increments of the optimistic lock modes. This class needs Hibernate and Spring ORM.
 */
final class HibernateCompletion {
  private static final boolean HAS_ENVERS = AssentAutoConfiguration.isPresent("org.hibernate.envers.Audited");

  private HibernateCompletion() {}

  /** Flush first. Hibernate removes the work from its queue, so its commit does not repeat it. */
  static void run() {
    sessions().forEach(HibernateCompletion::complete);
  }

  /** Returns whether Envers may audit the transaction. It writes its rows only once, so {@link #run} must follow the last change. */
  static boolean isAudited() {
    return HAS_ENVERS && sessions().stream().anyMatch(session ->
        !"false".equals(String.valueOf(session.getFactory().getProperties().get("hibernate.integration.envers.enabled"))));
  }

  /** Returns whether the manager's commit would leave changed entities unwritten. The sessions of other managers do not count. */
  static boolean flushesManually(TransactionManager manager) {
    return manager instanceof ResourceTransactionManager owner
        && sessionOf(TransactionSynchronizationManager.getResource(owner.getResourceFactory()))
            .anyMatch(session -> session.getHibernateFlushMode() == FlushMode.MANUAL);
  }

  /** Keeps the thread's sessions from flushing at their commit. Returns the step that restores those that stay open. */
  static Runnable suspendFlushing() {
    Map<SessionImplementor, FlushMode> modes = new IdentityHashMap<>();
    sessions().stream().filter(SessionImplementor::isTransactionInProgress)
        .forEach(session -> modes.put(session, session.getHibernateFlushMode()));
    modes.keySet().forEach(session -> session.setHibernateFlushMode(FlushMode.MANUAL));
    return () -> modes.forEach((session, mode) -> {
      if (session.isOpen()) {
        session.setHibernateFlushMode(mode);
      }
    });
  }

  /** Returns the thread's open sessions. */
  static List<SessionImplementor> sessions() {
    return TransactionSynchronizationManager.getResourceMap().values().stream().flatMap(HibernateCompletion::sessionOf).toList();
  }

  private static Stream<SessionImplementor> sessionOf(@Nullable Object resource) {
    return resource instanceof EntityManagerHolder holder && holder.getEntityManager().isOpen()
        && holder.getEntityManager().getDelegate() instanceof SessionImplementor session ? Stream.of(session) : Stream.empty();
  }

  @SuppressWarnings("removal") // Hibernate 6 has no other way to the queue
  private static void complete(SessionImplementor session) {
    if (session.isTransactionInProgress()) {
      try {
        session.getActionQueue().beforeTransactionCompletion();
      } catch (RuntimeException e) { // callers expect the same exceptions as from a commit
        throw DataAccessUtils.translateIfNecessary(e, new HibernateJpaDialect());
      }
    }
  }
}
