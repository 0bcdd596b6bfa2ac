package io.github.assenttx.spring;

import io.github.assenttx.AssentException;
import io.github.assenttx.JtaManager;
import io.github.assenttx.ReplayedException;
import jakarta.transaction.NotSupportedException;
import jakarta.transaction.SystemException;
import java.sql.SQLException;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.jta.JtaTransactionManager;
import org.springframework.transaction.jta.JtaTransactionObject;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;

/** Spring's manager for JTA, with what {@link LocalCommits} and {@link SeparateWrites} need from it. */
@SuppressWarnings("serial") // like its superclass, it could be deserialized only with JNDI
class AssentJtaTransactionManager extends JtaTransactionManager {
  /** Whether the transaction that is beginning has the propagation REQUIRES_NEW. */
  private static final ThreadLocal<Boolean> REQUIRES_NEW = ThreadLocal.withInitial(() -> false);

  private final JtaManager jta;

  AssentJtaTransactionManager(JtaManager jta) {
    super(jta, jta);
    this.jta = jta;
  }

  /** Returns the check of the JTA transaction that begins now, with or without Spring, or null if that transaction may write. */
  static @Nullable SeparateWrites beginCheck() {
    return REQUIRES_NEW.get() ? null : SeparateWrites.begin(SeparateWrites.Kind.JTA, "a JTA transaction");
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
  }

  /** Spring closes the transaction's entity managers before the JTA commit, so callbacks run in the last of its before-commit hooks. */
  @Override
  protected void prepareForCommit(DefaultTransactionStatus status) {
    if (!status.isNewTransaction() || !status.isNewSynchronization()) {
      return;
    }
    TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
      @Override
      public void beforeCommit(boolean readOnly) {
        try {
          jta.runCallbacks(TransactionSynchronizationUtils::triggerFlush);
        } catch (SQLException e) {
          throw LocalCommits.translate(e);
        }
      }
    });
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
