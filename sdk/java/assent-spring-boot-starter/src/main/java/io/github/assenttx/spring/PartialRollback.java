package io.github.assenttx.spring;

import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Notices when Spring undoes the work around one step of a branch. It belongs to the transaction in which the step was taken. So the step
 * of a committed REQUIRES_NEW method is not affected by its caller's savepoints, just as the method's rows are not.
 */
final class PartialRollback implements TransactionSynchronization {
  private final Runnable listener;
  /** A rollback to one of these keeps the step. */
  private final Set<Object> laterSavepoints = Collections.newSetFromMap(new WeakHashMap<>());

  private PartialRollback(Runnable listener) {
    this.listener = listener;
  }

  static void watch(Runnable listener) {
    if (TransactionSynchronizationManager.isActualTransactionActive() && TransactionSynchronizationManager.isSynchronizationActive()) {
      TransactionSynchronizationManager.registerSynchronization(new PartialRollback(listener));
    }
  }

  @Override
  public void savepoint(Object savepoint) {
    laterSavepoints.add(savepoint);
  }

  @Override
  public void savepointRollback(Object savepoint) {
    if (!laterSavepoints.contains(savepoint)) {
      listener.run();
    }
  }

  @Override
  public void afterCompletion(int status) {
    if (status != STATUS_COMMITTED) {
      listener.run();
    }
  }
}
