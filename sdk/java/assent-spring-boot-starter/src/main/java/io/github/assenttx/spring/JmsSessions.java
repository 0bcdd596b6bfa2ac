package io.github.assenttx.spring;

import jakarta.jms.JMSException;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.commons.logging.LogFactory;
import org.springframework.jms.connection.JmsResourceHolder;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Takes a transaction's JMS sessions off the thread as soon as its outcome is known. Spring ends them in a hook of its own, and another
 * hook that sent on such a session would silently lose its message.
 *
 * <p>Spring also binds a session to a scope without a transaction, such as NOT_SUPPORTED, and would roll it back if the method throws.
 * This commits that session instead, because the method's rows stay too.
 */
final class JmsSessions implements TransactionSynchronization {
  /** The keys of the resources that belong to an outer scope, such as a JmsTransactionManager's transaction. */
  private final Set<Object> outer = boundKeys();
  private final boolean inTransaction;
  /** The sessions of a scope without a transaction. */
  private Collection<JmsResourceHolder> unconditional = List.of();

  JmsSessions(boolean inTransaction) {
    this.inTransaction = inTransaction;
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  /** Spring's own hook takes these sessions off the thread next. */
  @Override
  public void beforeCompletion() {
    if (!inTransaction) {
      unconditional = bound().values();
    }
  }

  @Override
  public void afterCommit() {
    unbind();
  }

  @Override
  public void afterCompletion(int status) {
    unbind();
    if (status != STATUS_COMMITTED) {
      unconditional.forEach(JmsSessions::commit);
    }
  }

  private void unbind() {
    bound().keySet().forEach(TransactionSynchronizationManager::unbindResource);
  }

  /** Returns this scope's sessions by their keys. */
  private Map<Object, JmsResourceHolder> bound() {
    Map<Object, JmsResourceHolder> holders = new HashMap<>();
    for (Object key : boundKeys()) {
      if (!outer.contains(key) && TransactionSynchronizationManager.getResource(key) instanceof JmsResourceHolder holder) {
        holders.put(key, holder);
      }
    }
    return holders;
  }

  private static void commit(JmsResourceHolder holder) {
    try {
      holder.commitAll();
    } catch (JMSException e) { // the caller must get the method's exception
      LogFactory.getLog(JmsSessions.class).error("cannot send the messages of a method that has failed outside a transaction", e);
    }
  }

  private static Set<Object> boundKeys() {
    return Set.copyOf(TransactionSynchronizationManager.getResourceMap().keySet());
  }
}
