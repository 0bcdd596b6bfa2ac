package io.github.assenttx.spring;

import jakarta.persistence.EntityManager;
import java.lang.reflect.Method;
import java.util.List;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.commons.logging.LogFactory;
import org.hibernate.engine.spi.SessionImplementor;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.Advisor;
import org.springframework.aop.support.StaticMethodMatcherPointcutAdvisor;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.core.Ordered;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.config.TransactionManagementConfigUtils;
import org.springframework.transaction.interceptor.TransactionalProxy;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Waits for a local commit's outcome after its connection is released. A transaction manager releases it only after all of its hooks, so
 * this surrounds the {@code @Transactional} method instead.
 */
final class OutcomeWait {
  private static final ThreadLocal<@Nullable OutcomeWait> CURRENT = new ThreadLocal<>();

  private final String method;
  private boolean claimed;
  private @Nullable Runnable request;

  private OutcomeWait(String method) {
    this.method = method;
  }

  static Advisor advisor(BeanFactory beans) {
    AnnotationTransactionAttributeSource attributes = new AnnotationTransactionAttributeSource(false);
    StaticMethodMatcherPointcutAdvisor advisor = new StaticMethodMatcherPointcutAdvisor((MethodInterceptor) OutcomeWait::surround) {
      private static final long serialVersionUID = 1;

      @Override
      public boolean matches(Method candidate, Class<?> type) {
        return attributes.hasTransactionAttribute(candidate, type);
      }
    };
    // No bean may get a proxy for this alone: neither one that AspectJ has woven, nor a repository, which has its own.
    advisor.setClassFilter(type -> beans.containsBean(TransactionManagementConfigUtils.TRANSACTION_ADVISOR_BEAN_NAME)
        && !TransactionalProxy.class.isAssignableFrom(type) && attributes.isCandidateClass(type));
    advisor.setOrder(Ordered.LOWEST_PRECEDENCE - 1);
    return advisor;
  }

  /** Returns the wait around the method for which a transaction has just begun. Spring names the transaction after that method. */
  static @Nullable OutcomeWait claim(TransactionExecution transaction) {
    OutcomeWait wait = CURRENT.get();
    if (wait == null || wait.claimed || !transaction.getTransactionName().endsWith("." + wait.method)) {
      return null;
    }
    wait.claimed = true;
    return wait;
  }

  /** Runs the request once the method's transaction is cleaned up. Its exception replaces the method's result. */
  void defer(Runnable outcomeRequest) {
    request = outcomeRequest;
  }

  private static @Nullable Object surround(MethodInvocation invocation) throws Throwable {
    OutcomeWait outer = CURRENT.get();
    OutcomeWait wait = new OutcomeWait(invocation.getMethod().getName());
    CURRENT.set(wait);
    try {
      return invocation.proceed();
    } finally {
      if (outer == null) {
        CURRENT.remove();
      } else {
        CURRENT.set(outer);
      }
      wait.finish();
    }
  }

  private void finish() {
    if (request == null) {
      return;
    }
    try {
      if (SpringTransaction.HAS_HIBERNATE) {
        OpenSessions.disconnect();
      }
    } catch (RuntimeException e) { // the caller would take it for a failure of the transaction, which has ended
      LogFactory.getLog(OutcomeWait.class).debug("cannot release the connection of an open session", e);
    }
    request.run();
  }

  /** With {@code open-in-view}, a session keeps its connection until the request ends. It takes a new one if it needs to. */
  private static final class OpenSessions {
    static void disconnect() {
      for (Object resource : List.copyOf(TransactionSynchronizationManager.getResourceMap().values())) {
        if (resource instanceof EntityManagerHolder holder && !holder.isSynchronizedWithTransaction()) {
          disconnect(holder.getEntityManager());
        }
      }
    }

    private static void disconnect(EntityManager entities) {
      if (entities.isOpen() && entities.getDelegate() instanceof SessionImplementor session && !session.isTransactionInProgress()) {
        session.getJdbcCoordinator().getLogicalConnection().manualDisconnect();
      }
    }
  }
}
