package io.github.assenttx.spring;

import io.github.assenttx.Tx;
import java.util.Collections;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.function.BooleanSupplier;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * The state of {@link SeparateWrites} for the function of one Assent transaction, for one operation of a participant, or for one
 * {@link ControllerCall}. Only that work's thread sees it. An action has none, because an action commits at once.
 */
sealed class EnclosingWork permits ControllerCall {
  private static final Map<Tx, EnclosingWork> OF_FUNCTION = Collections.synchronizedMap(new WeakHashMap<>());
  private static final ScopedValue<EnclosingWork> OF_OPERATION = ScopedValue.newInstance();

  // The keys are weak, because Spring does not report the end of a transaction on every path.
  private final Map<TransactionExecution, SeparateWrites> watched = new WeakHashMap<>();
  private final Set<TransactionExecution> separate = Collections.newSetFromMap(new WeakHashMap<>());
  private BooleanSupplier branchIsUnbound = () -> false;

  static @Nullable EnclosingWork current() {
    return Tx.find().map(tx -> OF_FUNCTION.computeIfAbsent(tx, _ -> new EnclosingWork()))
        .orElseGet(() -> OF_OPERATION.isBound() ? OF_OPERATION.get() : ControllerCall.ofThread());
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

  void watch(TransactionExecution transaction, SeparateWrites check) {
    watched.put(transaction, check);
  }

  @Nullable SeparateWrites checkOf(TransactionExecution transaction) {
    return watched.get(transaction);
  }

  /** Exempts a scope that is separate on purpose, and all transactions that begin before it has completed. */
  void notePropagation(TransactionExecution transaction, int propagation) {
    if (isSeparate(propagation)) {
      watched.remove(transaction);
      separate.add(transaction);
    }
  }

  boolean isSeparate(int propagation) {
    return propagation == TransactionDefinition.PROPAGATION_REQUIRES_NEW || propagation == TransactionDefinition.PROPAGATION_NOT_SUPPORTED;
  }

  /** Returns the exception that rolls back a transaction that has written. */
  IllegalStateException refuse(SeparateWrites.Kind kind, String transaction) {
    String remedy = switch (kind) {
      case LOCAL -> "for the primary database, remove own = false; for several databases, name them in assent.databases, and use the JTA "
          + "manager's plain @Transactional (docs/guides/from-jta.md)";
      case JTA -> "use a plain @Transactional instead of @AssentTransactional, and add the operations with LocalCommits";
    };
    return new IllegalStateException("SEPARATE_WRITE: " + transaction + " writes inside an Assent transaction, but would commit by itself: "
        + remedy + ". If the write must survive an abort, use REQUIRES_NEW on a @Transactional method or a TransactionTemplate bean");
  }
}
