package io.github.assenttx.spring;

import jakarta.persistence.EntityManagerFactory;
import java.util.Objects;
import org.hibernate.Session;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/** Detects uses of JPA that would lose writes in a branch. */
final class JpaCheck {
  private static final boolean HAS_HIBERNATE = ClassUtils.isPresent("org.hibernate.Session", JpaCheck.class.getClassLoader());

  private JpaCheck() {}

  /**
   * Rejects an open-in-view session that may hold entities. They were read before the branch took its locks, so changing
   * one could overwrite a committed update. A retry would also detach them, and commit without their changes.
   */
  static void checkSessionIsEmpty(PlatformTransactionManager manager) {
    if (!(manager instanceof JpaTransactionManager jpa)) {
      return;
    }
    Object resource = TransactionSynchronizationManager.getResource(Objects.requireNonNull(jpa.getEntityManagerFactory()));
    // The session of a completed transaction, whose listener is running, is suspended and not reused.
    if (resource instanceof EntityManagerHolder holder && !holder.isSynchronizedWithTransaction()
        && !isEmpty(holder.getEntityManager().getDelegate())) {
      throw new IllegalStateException("an Assent transaction cannot use the request's EntityManager, whose entities were not read "
          + "under its locks: set spring.jpa.open-in-view=false");
    }
  }

  /** JPA has no way to count entities, so another provider's session is never known to be empty. */
  private static boolean isEmpty(Object delegate) {
    return HAS_HIBERNATE && delegate instanceof Session session && session.getStatistics().getEntityCount() == 0;
  }

  /** Rejects or watches the features of Hibernate that depend on seeing the local commit. */
  static void run(BeanFactory beans) {
    beans.getBeanProvider(EntityManagerFactory.class).forEach(factory -> {
      if (factory.getCache() != null && factory.getCache().getClass().getName().equals(PrivateMembers.HIBERNATE_CACHE)) {
        throw new IllegalStateException("Assent cannot be used with Hibernate's second-level cache, which would keep rows that a branch "
            + "has changed: set hibernate.cache.use_second_level_cache=false");
      }
      if (HAS_HIBERNATE) {
        PostCommitListeners.watch(factory);
      }
    });
  }
}
