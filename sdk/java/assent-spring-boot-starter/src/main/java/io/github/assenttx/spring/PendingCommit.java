package io.github.assenttx.spring;

import io.github.assenttx.LocalCommit;
import io.github.assenttx.Operation;
import io.github.assenttx.TxOptions;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.WeakHashMap;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.function.SingletonSupplier;

/** The operations that one local transaction will decide. As a synchronization, it follows Spring's suspensions and savepoints. */
final class PendingCommit implements TransactionSynchronization {
  /** Lazy, because most transactions add no operations, and Hibernate may not have connected yet. */
  private final SingletonSupplier<LocalCommit> local;
  private final ConnectionHolder connection;
  private final RollbackDetector detector;
  private final List<Operation> operations = new ArrayList<>();
  private final Map<Object, Savepoint> savepoints = new WeakHashMap<>();
  private @Nullable TxOptions options;
  private boolean closed;
  private boolean submitted;
  private boolean marked;
  private @Nullable RuntimeException failure;

  private record Savepoint(int operations, @Nullable TxOptions options) {}

  PendingCommit(Supplier<LocalCommit> local, ConnectionHolder connection, RollbackDetector detector) {
    this.local = SingletonSupplier.of(local);
    this.connection = connection;
    this.detector = detector;
  }

  static Optional<PendingCommit> find() {
    if (!TransactionSynchronizationManager.isSynchronizationActive()) {
      return Optional.empty();
    }
    return TransactionSynchronizationManager.getSynchronizations().stream()
        .filter(PendingCommit.class::isInstance).map(PendingCommit.class::cast).findAny();
  }

  static PendingCommit current() {
    return find().filter(pending -> !pending.closed).orElseThrow(() -> new IllegalStateException("LocalCommits needs an open, writable "
        + "@Transactional of the primary manager and DataSource, and assent.enabled. In an own branch, use Tx.current() instead"));
  }

  /** Removes the current one from a branch's local transaction, whose commit decides nothing. */
  static void detach() {
    PendingCommit pending = find().orElse(null);
    if (pending != null) {
      pending.detector.withdraw(pending.connection);
      List<TransactionSynchronization> hooks = TransactionSynchronizationManager.getSynchronizations();
      TransactionSynchronizationManager.clearSynchronization();
      TransactionSynchronizationManager.initSynchronization();
      hooks.stream().filter(hook -> !(hook instanceof PendingCommit)).forEach(TransactionSynchronizationManager::registerSynchronization);
    }
  }

  void add(List<Operation> more) {
    operations.addAll(more.stream().map(local.obtain()::snapshot).toList());
  }

  void setOptions(TxOptions value) {
    if (options != null && options != value) {
      throw new IllegalStateException("this transaction already has options: add further operations without them");
    }
    options = value;
  }

  boolean isEmpty() {
    return operations.isEmpty() && options == null;
  }

  /** Rejects further operations, which would never be submitted. */
  void close() {
    closed = true;
  }

  void mark() throws SQLException {
    submitted = true;
    local.obtain().mark(Objects.requireNonNullElse(options, TxOptions.defaults()), operations);
    marked = true;
  }

  /** Sets the exception that the caller gets in place of the one that causes the rollback. */
  void throwAfterRollback(RuntimeException exception) {
    failure = exception;
  }

  /** Throws the failure, if there was one. That waits until all hooks have run, which an earlier exception would prevent. */
  void checkOutcome() {
    if (failure != null) {
      throw failure;
    }
  }

  /** The other services must not wait for the application's hooks, which may even need their keys. */
  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void savepoint(Object savepoint) {
    savepoints.put(savepoint, new Savepoint(operations.size(), options));
  }

  @Override
  public void savepointRollback(Object savepoint) {
    Savepoint earlier = savepoints.get(savepoint);
    if (earlier != null) {
      operations.subList(earlier.operations(), operations.size()).clear();
      options = earlier.options();
    }
  }

  @Override
  public void afterCommit() {
    finish(LocalCommit::committed);
  }

  /** Spring may report a rollback after a COMMIT whose response was lost, so only the agent's check counts. */
  @Override
  public void afterCompletion(int status) {
    if (status != STATUS_COMMITTED) {
      finish(marked ? LocalCommit::confirmRollback : LocalCommit::rollBack);
    }
  }

  private void finish(Consumer<LocalCommit> step) {
    try {
      if (submitted) {
        step.accept(local.obtain());
      }
    } catch (RuntimeException e) {
      failure = e;
    }
  }
}
