package io.github.assenttx.spring;

import java.util.Set;
import org.springframework.jms.connection.JmsResourceHolder;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Takes a transaction's JMS sessions off the thread as soon as its outcome is known. Spring ends them in a hook of its own, and another
 * hook that sent on such a session would silently lose its message.
 */
final class JmsSessions implements TransactionSynchronization {
  /** The keys of the resources that belong to an outer scope, such as a JmsTransactionManager's transaction. */
  private final Set<Object> outer = boundKeys();

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void afterCommit() {
    unbind();
  }

  @Override
  public void afterCompletion(int status) {
    unbind();
  }

  private void unbind() {
    for (Object key : boundKeys()) {
      if (!outer.contains(key) && TransactionSynchronizationManager.getResource(key) instanceof JmsResourceHolder) {
        TransactionSynchronizationManager.unbindResource(key);
      }
    }
  }

  private static Set<Object> boundKeys() {
    return Set.copyOf(TransactionSynchronizationManager.getResourceMap().keySet());
  }
}
