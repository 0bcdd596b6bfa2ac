package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import java.sql.SQLException;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.WeakHashMap;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionException;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Submits a transaction's {@link PendingCommit} and writes its mark. Unlike a synchronization, a listener of the manager runs after all
 * before-commit hooks, which may still add operations.
 */
final class LocalCommitListener implements TransactionExecutionListener {
  private final Assent assent;
  private final PlatformTransactionManager manager;
  private final BoundConnections connections;
  private final AssentProperties properties;
  private final Runnable cacheCheck;
  private final LazyConnections lazy;
  private final RollbackDetector detector = new RollbackDetector();
  /** Spring drops a transaction's synchronizations before it reports the end. The keys are weak, because it does not on every path. */
  private final Map<TransactionExecution, PendingCommit> committing = Collections.synchronizedMap(new WeakHashMap<>());

  LocalCommitListener(Assent assent, PlatformTransactionManager manager, BoundConnections connections, AssentProperties properties,
      Runnable cacheCheck, LazyConnections lazy) {
    this.assent = assent;
    this.manager = manager;
    this.connections = connections;
    this.properties = properties;
    this.cacheCheck = cacheCheck;
    this.lazy = lazy;
  }

  @Override
  public void beforeBegin(TransactionExecution transaction) {
    if (canDecide(transaction)) {
      detector.beforeBegin(lazy);
      connections.beforeBegin(transaction);
    }
  }

  @Override
  public void afterBegin(TransactionExecution transaction, @Nullable Throwable failure) {
    if (failure != null || !canDecide(transaction) || !TransactionSynchronizationManager.isSynchronizationActive()) {
      return;
    }
    BoundConnection connection = connections.find(transaction);
    if (connection == null) {
      return;
    }
    String service = Objects.requireNonNull(properties.decidedBy());
    PendingCommit pending =
        new PendingCommit(() -> assent.localCommit(service, connection.use()), connection, detector, lazy, new HookGuard(transaction));
    pending.begin(properties.trackSavepoints());
    TransactionSynchronizationManager.registerSynchronization(pending);
  }

  private static boolean canDecide(TransactionExecution transaction) {
    return transaction.isNewTransaction() && !transaction.isReadOnly();
  }

  @Override
  public void beforeCommit(TransactionExecution transaction) {
    PendingCommit pending = PendingCommit.find().orElse(null);
    if (pending == null || !transaction.isNewTransaction()) {
      return;
    }
    if (pending.isEmpty()) {
      pending.close();
      return;
    }
    committing.put(transaction, pending);
    try {
      CommitSteps.run(() -> flushAndMark((TransactionStatus) transaction, pending));
    } catch (TransactionException e) { // the manager would take it for a failed COMMIT, and not roll back
      pending.throwAfterRollback(e);
      throw new IllegalStateException(e.getMessage(), e);
    }
  }

  private void flushAndMark(TransactionStatus status, PendingCommit pending) throws SQLException {
    Set<TransactionSynchronization> done = Collections.newSetFromMap(new IdentityHashMap<>());
    done.addAll(TransactionSynchronizationManager.getSynchronizations());
    flush(status);
    if (SpringTransaction.HAS_HIBERNATE && !(pending.hasCallback() && HibernateCompletion.isAudited())) {
      HibernateCompletion.run();
    }
    pending.mark(properties.deadline(), () -> {
      for (int known = -1; known < done.size(); ) { // a callback may register hooks, as MyBatis does for its batches
        known = done.size();
        TransactionSynchronizationManager.getSynchronizations().stream().filter(done::add).forEachOrdered(hook -> hook.beforeCommit(false));
      }
      flush(status);
      if (SpringTransaction.HAS_HIBERNATE) {
        HibernateCompletion.run();
      }
    });
  }

  private void flush(TransactionStatus status) {
    if (status.isRollbackOnly()) {
      throw new UnexpectedRollbackException("the transaction is rolled back, because it is marked as rollback-only");
    }
    cacheCheck.run();
    SpringTransaction.flushAsAtCommit(manager, status);
  }

  @Override
  public void afterCommit(TransactionExecution transaction, @Nullable Throwable failure) {
    reportOutcome(transaction);
  }

  @Override
  public void afterRollback(TransactionExecution transaction, @Nullable Throwable failure) {
    reportOutcome(transaction);
  }

  private void reportOutcome(TransactionExecution transaction) {
    PendingCommit pending = committing.remove(transaction);
    if (pending != null) {
      pending.checkOutcome();
    }
  }
}
