package io.github.assenttx.spring;

import io.github.assenttx.AssentException;
import io.github.assenttx.JtaManager;
import io.github.assenttx.ReplayedException;
import jakarta.transaction.NotSupportedException;
import jakarta.transaction.SystemException;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionException;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.jta.JtaTransactionManager;
import org.springframework.transaction.jta.JtaTransactionObject;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.ResourceTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;

/**
 * Spring's manager for JTA, with isolation levels, and with what {@link LocalCommits} and {@link SeparateWrites} need from it.
 *
 * <p>As a ResourceTransactionManager, it tells Spring that it covers only its own databases. A JMS listener's container therefore makes
 * its session transacted, unless told otherwise. A container that counted on XA would acknowledge each message before the listener runs.
 */
@SuppressWarnings("serial") // like its superclass, it could be deserialized only with JNDI
class AssentJtaTransactionManager extends JtaTransactionManager implements ResourceTransactionManager {
  private static final boolean HAS_JMS = AssentAutoConfiguration.isPresent("jakarta.jms.Session")
      && AssentAutoConfiguration.isPresent("org.springframework.jms.core.JmsTemplate");
  /** Whether the transaction that is beginning has the propagation REQUIRES_NEW. */
  private static final ThreadLocal<Boolean> REQUIRES_NEW = ThreadLocal.withInitial(() -> false);

  private final JtaManager jta;
  private final JtaIsolation isolation;

  AssentJtaTransactionManager(JtaManager jta) {
    super(jta, jta);
    this.jta = jta;
    this.isolation = new JtaIsolation(jta);
  }

  /** Returns the check of the JTA transaction that begins now, with or without Spring, or null if that transaction may write. */
  static @Nullable SeparateWrites beginCheck() {
    return REQUIRES_NEW.get() ? null : SeparateWrites.begin(SeparateWrites.Kind.JTA, "a JTA transaction");
  }

  @Override
  public Object getResourceFactory() {
    return jta;
  }

  @Override
  protected void doJtaBegin(JtaTransactionObject transaction, TransactionDefinition definition)
      throws NotSupportedException, SystemException {
    REQUIRES_NEW.set(definition.getPropagationBehavior() == TransactionDefinition.PROPAGATION_REQUIRES_NEW);
    try {
      super.doJtaBegin(transaction, definition);
    } finally {
      REQUIRES_NEW.remove();
    }
    isolation.begin(definition.getIsolationLevel());
  }

  /** Spring calls this before the transaction begins, which is too early to set a level. */
  @Override
  protected void applyIsolationLevel(JtaTransactionObject transaction, int level) {
    JtaIsolation.checkKnown(level);
  }

  /** Spring calls this for each scope, also for one that joins a transaction. */
  @Override
  protected void prepareSynchronization(DefaultTransactionStatus status, TransactionDefinition definition) {
    int level = definition.getIsolationLevel();
    if (level != TransactionDefinition.ISOLATION_DEFAULT && status.hasTransaction() && !status.isNewTransaction()) {
      isolation.join(level, HAS_JMS && JmsListenerMethods.includes(definition.getName()));
    }
    super.prepareSynchronization(status, definition);
    if (HAS_JMS && status.isNewSynchronization()) {
      TransactionSynchronizationManager.registerSynchronization(new JmsSessions(status.hasTransaction()));
    }
  }

  /**
   * Spring closes the transaction's entity managers before the JTA commit, so callbacks run right after its before-commit hooks. One hook
   * stands in for the others, so that they all run as {@link CommitSteps}.
   */
  @Override
  protected void prepareForCommit(DefaultTransactionStatus status) {
    if (!status.isNewTransaction() || !status.isNewSynchronization()) {
      return;
    }
    List<TransactionSynchronization> hooks = TransactionSynchronizationManager.getSynchronizations();
    replaceHooks(List.of(new TransactionSynchronization() {
      @Override
      public void beforeCommit(boolean readOnly) {
        replaceHooks(hooks);
        try {
          CommitSteps.run(() -> {
            TransactionSynchronizationUtils.triggerBeforeCommit(readOnly);
            jta.runCallbacks(TransactionSynchronizationUtils::triggerFlush);
          });
        } catch (TransactionException e) { // Spring would take it for a failed commit, and leave the transaction on its thread
          doRollback(status);
          throw e;
        }
      }
    }));
  }

  private static void replaceHooks(List<TransactionSynchronization> hooks) {
    TransactionSynchronizationManager.clearSynchronization();
    TransactionSynchronizationManager.initSynchronization();
    hooks.forEach(TransactionSynchronizationManager::registerSynchronization);
  }

  /** The caller gets Assent's exceptions as from any local commit. Other failures arrive as they do with any JTA manager. */
  @Override
  protected void doCommit(DefaultTransactionStatus status) {
    try {
      super.doCommit(status);
    } catch (UnexpectedRollbackException e) {
      Throwable cause = e.getCause() == null ? null : e.getCause().getCause();
      if (cause instanceof AssentException || cause instanceof ReplayedException || cause instanceof IllegalStateException) {
        throw (RuntimeException) cause;
      }
      throw e;
    }
  }
}
