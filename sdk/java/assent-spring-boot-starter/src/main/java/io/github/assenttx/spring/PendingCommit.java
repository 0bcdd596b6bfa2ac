package io.github.assenttx.spring;

import io.github.assenttx.LocalCommit;
import io.github.assenttx.Operations;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.function.SingletonSupplier;

/** The operations that one local transaction will decide. As a synchronization, it follows Spring's suspensions and savepoints. */
final class PendingCommit implements TransactionSynchronization {
  private final BoundConnection connection;
  private final RollbackDetector detector;
  private final LazyConnections lazy;
  private final RoutingCheck routing;
  private final HookGuard guard;
  /** Lazy, because most transactions add no operations, and Hibernate may not have connected yet. */
  private SingletonSupplier<LocalCommit> local;
  private boolean wrapped;
  private boolean detectorBegun;
  private boolean used;
  private boolean hasCallback;
  private boolean closed;
  private boolean submitted;
  private boolean marked;
  private @Nullable RuntimeException failure;
  private @Nullable SQLException savepointFailure;

  PendingCommit(Supplier<LocalCommit> local, BoundConnection connection, RollbackDetector detector, LazyConnections lazy, HookGuard guard) {
    this.local = SingletonSupplier.of(local);
    this.connection = connection;
    this.detector = detector;
    this.lazy = lazy;
    this.routing = new RoutingCheck(lazy);
    this.guard = guard;
  }

  static Optional<PendingCommit> find() {
    if (!TransactionSynchronizationManager.isSynchronizationActive()) {
      return Optional.empty();
    }
    return TransactionSynchronizationManager.getSynchronizations().stream()
        .filter(PendingCommit.class::isInstance).map(PendingCommit.class::cast).findAny();
  }

  static Operations current() {
    PendingCommit pending = find().filter(found -> !found.closed).orElseThrow(() -> new IllegalStateException("LocalCommits needs an open, "
        + "writable @Transactional of the primary manager and DataSource, and assent.enabled. An entity listener that runs at the commit "
        + "cannot add the first operation, so flush before that. In an own branch, use Tx.current() instead"));
    pending.used = true;
    pending.routing.beforeStatement(pending.connection::use);
    pending.checkSavepoint();
    return pending.local.obtain().operations();
  }

  static void addCallback(Operations.Callback callback) throws SQLException {
    current().beforeCommit(callback);
    find().orElseThrow().hasCallback = true;
  }

  /** Removes the current one from a branch's local transaction, whose commit decides nothing. */
  static void detach() {
    PendingCommit pending = find().orElse(null);
    if (pending != null) {
      pending.connection.unwrap();
      if (pending.detectorBegun) {
        pending.detector.withdraw(pending.connection.holder());
      }
      pending.detectorBegun = true; // so that a session's listener leaves the branch alone
      List<TransactionSynchronization> hooks = TransactionSynchronizationManager.getSynchronizations();
      TransactionSynchronizationManager.clearSynchronization();
      TransactionSynchronizationManager.initSynchronization();
      hooks.stream().filter(hook -> !(hook instanceof PendingCommit)).forEach(TransactionSynchronizationManager::registerSynchronization);
    }
  }

  /**
   * Sets the detector's savepoint. A lazy connection gets it just before its first statement, when the application has chosen its database.
   *
   * @param followsJdbc whether to follow the savepoints that the application sets on a MySQL connection itself
   */
  void begin(boolean followsJdbc) {
    routing.watch(connection);
    if (!detector.mayBeNeeded()) {
      detectorBegun = true;
      return;
    }
    boolean waits = LazyConnections.isLazy(lazy.source()) && connection.canWrap();
    if (!waits) {
      beginDetector();
    } else if (SpringTransaction.HAS_HIBERNATE) {
      HibernateConnection.beforeStatements(this::beginDetector);
    }
    if (waits || followsJdbc && detector.isOnMySql()) {
      boolean wraps = connection.wrap(target -> WatchedConnection.wrap(target, this::beginDetector, followsJdbc ? local::obtain : null));
      wrapped = wraps && followsJdbc;
    }
  }

  private void beginDetector() {
    if (!detectorBegun) {
      detectorBegun = true;
      savepointFailure = detector.begin(connection::use);
    }
  }

  /** Without the detector's savepoint, the mark would fail as if the transaction had ended early. */
  private void checkSavepoint() {
    beginDetector();
    if (savepointFailure != null) {
      throw LocalCommits.translate(savepointFailure);
    }
  }

  /** Returns the connection, and has it released right after the COMMIT if the settings of its pool are known. */
  Connection useAndReleaseEarly(BoundConnection.@Nullable Defaults settings) {
    if (settings != null) {
      connection.allowRelease(settings);
    }
    routing.beforeStatement(connection::use);
    beginDetector();
    return connection.use();
  }

  /** Takes over a submission that has preceded the transaction. From now on, a rollback cancels its operations. */
  void adopt(LocalCommit reserved) {
    local = SingletonSupplier.of(reserved);
    used = true;
    submitted = true;
    checkSavepoint();
  }

  boolean hasCallback() {
    return hasCallback;
  }

  boolean isEmpty() {
    return !used;
  }

  /** Rejects further operations, which would never be submitted. */
  void close() {
    closed = true;
  }

  /** Spring's own timeout also bounds the submission. */
  void mark(@Nullable Duration deadline, Runnable flush) throws SQLException {
    try {
      routing.beforeCommit();
      checkSavepoint(); // the application may have ignored the failure of an addition
      ConnectionHolder holder = connection.holder();
      local.obtain().limit(deadline, holder.hasTimeout() ? Duration.ofMillis(holder.getTimeToLiveInMillis()) : null);
      submitted = true;
      marked = local.obtain().markAdded(flush);
      submitted = marked;
    } finally {
      close();
    }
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
    local.obtain().savepoint(savepoint);
  }

  @Override
  public void savepointRollback(Object savepoint) {
    if (!(wrapped && savepoint instanceof Savepoint)) { // each rollback must be reported exactly once
      local.obtain().savepointRollback(savepoint);
    }
  }

  @Override
  public void beforeCommit(boolean readOnly) {
    guard.beforeHooks();
  }

  @Override
  public void beforeCompletion() {
    guard.afterHooks();
  }

  @Override
  public void afterCommit() {
    detectorBegun = true; // a hook's statement is outside the transaction
    routing.end();
    finish(true, LocalCommit::committed);
  }

  /** Spring may report a rollback after a COMMIT whose response was lost, so only the agent's check counts. */
  @Override
  public void afterCompletion(int status) {
    guard.rollBackIfAbandoned();
    detectorBegun = true; // an open-in-view session keeps its listener
    routing.end();
    if (status != STATUS_COMMITTED) {
      finish(false, marked ? LocalCommit::confirmRollback : LocalCommit::rollBack);
    }
  }

  /** The application's hooks and aspects must see the outcome, so the wait for it cannot follow the manager's own cleanup. */
  private void finish(boolean committed, Consumer<LocalCommit> step) {
    if (!submitted) {
      return;
    }
    LocalCommit commit = local.obtain();
    if (connection.canRelease()) {
      commit.detach(committed);
      connection.release();
    }
    try {
      step.accept(commit);
    } catch (RuntimeException e) {
      failure = e;
    }
  }
}
