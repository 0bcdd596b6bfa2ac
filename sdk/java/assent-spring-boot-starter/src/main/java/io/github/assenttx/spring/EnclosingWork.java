package io.github.assenttx.spring;

import io.github.assenttx.Tx;
import java.util.Collections;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.function.BooleanSupplier;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * The state of {@link SeparateWrites} for the function of one Assent transaction, or for one operation of a participant. Only that work's
 * thread sees it. An action has none, because an action commits at once.
 */
final class EnclosingWork {
  private static final Map<Tx, EnclosingWork> OF_FUNCTION = Collections.synchronizedMap(new WeakHashMap<>());
  private static final ScopedValue<EnclosingWork> OF_OPERATION = ScopedValue.newInstance();

  // The keys are weak, because Spring does not report the end of a transaction on every path.
  private final Map<TransactionExecution, WriteDetector> watched = new WeakHashMap<>();
  private final Set<TransactionExecution> separate = Collections.newSetFromMap(new WeakHashMap<>());
  private BooleanSupplier branchIsUnbound = () -> false;

  private EnclosingWork() {}

  static @Nullable EnclosingWork current() {
    return Tx.find().map(tx -> OF_FUNCTION.computeIfAbsent(tx, _ -> new EnclosingWork()))
        .orElseGet(() -> OF_OPERATION.isBound() ? OF_OPERATION.get() : null);
  }

  static <T extends @Nullable Object> T ofOperation(ScopedValue.CallableOp<T, Exception> handler) throws Exception {
    return ScopedValue.where(OF_OPERATION, new EnclosingWork()).call(handler);
  }

  /** Returns whether the thread is inside REQUIRES_NEW or NOT_SUPPORTED, so that a new transaction is not expected to share an abort. */
  boolean isLeftOnPurpose() {
    return branchIsUnbound.getAsBoolean() || separate.stream().anyMatch(open -> !open.isCompleted());
  }

  /**
   * Any manager suspends the branch's synchronizations when it begins a transaction. Only the branch's own manager goes on to unbind the
   * connection, and it does so only for REQUIRES_NEW and NOT_SUPPORTED.
   */
  void beforeSuspension(DataSource source) {
    Object holder = TransactionSynchronizationManager.getResource(source);
    branchIsUnbound = () -> TransactionSynchronizationManager.getResource(source) != holder;
  }

  void watch(TransactionExecution transaction, WriteDetector detector) {
    watched.put(transaction, detector);
  }

  /** Exempts a REQUIRES_NEW or NOT_SUPPORTED scope, and all transactions that begin before it has completed. */
  void separate(TransactionExecution transaction) {
    watched.remove(transaction);
    separate.add(transaction);
  }

  @Nullable WriteDetector detectorOf(TransactionExecution transaction) {
    return watched.get(transaction);
  }
}
