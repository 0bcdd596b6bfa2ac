package io.github.assenttx.spring;

import io.github.assenttx.LocalTransaction;
import io.github.assenttx.Tx;
import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.support.SQLStateSQLExceptionTranslator;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionException;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;

/** A branch's local transaction under Spring's transaction manager, so that JPA, JdbcTemplate and {@code @Transactional} take part. */
final class SpringTransaction implements LocalTransaction {
  /** Suspends a completed transaction whose hooks are running. Work that took part in that one would never commit. */
  private static final TransactionDefinition SEPARATE = new DefaultTransactionDefinition(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
  static final boolean HAS_HIBERNATE = AssentAutoConfiguration.isPresent("org.hibernate.Session")
      && AssentAutoConfiguration.isPresent("org.springframework.orm.jpa.EntityManagerHolder");

  private final PlatformTransactionManager manager;
  private final TransactionStatus status;
  private final Connection connection;
  private final Settings settings;
  private final RoutingCheck routing;
  /** The class of a post-commit listener that Hibernate has queued. */
  private @Nullable Class<?> postCommitListener;
  private boolean hooksCanRun;
  private boolean hasHooks;
  private End ending = End.IN_DOUBT;

  /** What all branches of an application share. */
  record Settings(Runnable cacheCheck, LazyConnections lazy) {}

  private SpringTransaction(PlatformTransactionManager manager, TransactionStatus status, Connection connection, Settings settings,
      RoutingCheck routing) {
    this.manager = manager;
    this.status = status;
    this.connection = connection;
    this.settings = settings;
    this.routing = routing;
  }

  /** Returns the thread's branch, unless an inner transaction has suspended it. */
  static Optional<SpringTransaction> current() {
    if (!TransactionSynchronizationManager.isSynchronizationActive()) {
      return Optional.empty();
    }
    return TransactionSynchronizationManager.getSynchronizations().stream()
        .flatMap(hook -> hook instanceof Marker marker ? Stream.of(marker.branch) : Stream.empty()).findAny();
  }

  static boolean isMySql(Connection connection) throws SQLException {
    return connection.getMetaData().getDatabaseProductName().equals("MySQL");
  }

  /** Sends the writes that the manager's commit would send. A plain flush would ignore Hibernate's FlushMode.MANUAL. */
  static void flushAsAtCommit(TransactionManager manager, TransactionStatus status) {
    if (!HAS_HIBERNATE || !HibernateCompletion.flushesManually(manager)) {
      status.flush();
    }
  }

  /** Returns whether the thread has a transaction that may still commit. */
  static boolean isOpen() {
    return TransactionSynchronizationManager.isActualTransactionActive() && !isCompleted();
  }

  static void checkNoneActive() {
    if (isOpen()) {
      throw new IllegalStateException("an Assent transaction cannot begin inside another transaction, which would commit separately: "
          + "remove the annotation from " + Objects.requireNonNullElse(TransactionSynchronizationManager.getCurrentTransactionName(),
              "the caller"));
    }
  }

  /** Spring reports a transaction as active while its listeners run, but ends synchronization before it calls them. */
  private static boolean isCompleted() {
    return !TransactionSynchronizationManager.isSynchronizationActive() || TransactionSynchronizationManager.getSynchronizations().stream()
        .anyMatch(hook -> hook instanceof Remainder remainder && remainder.notified);
  }

  static SpringTransaction begin(PlatformTransactionManager manager, DataSource source, Settings settings) throws SQLException {
    checkNoneActive();
    boolean shared = BoundConnections.isShared(source);
    TransactionStatus status;
    try {
      status = ControllerCall.beginBranch(() -> manager.getTransaction(SEPARATE));
    } catch (TransactionException e) {
      throw new SQLException(e.getMessage(), e);
    }
    try {
      PendingCommit.detach();
      if (TransactionSynchronizationManager.getResource(source) instanceof ConnectionHolder holder) {
        RoutingCheck routing = new RoutingCheck(settings.lazy);
        routing.beforeStatement(holder::getConnection);
        routing.watch(new BoundConnection(source, shared ? null : BoundConnections.ownerOf(status),
            manager instanceof DataSourceTransactionManager, holder, null));
        Connection connection = holder.getConnection(); // Hibernate may connect only now
        SpringTransaction branch = new SpringTransaction(manager, status, connection, settings, routing);
        TransactionSynchronizationManager.registerSynchronization(new Marker(branch));
        return branch;
      }
      throw new IllegalStateException(manager.getClass().getName() + " does not manage the connections of the application's DataSource");
    } catch (Throwable e) {
      try {
        manager.rollback(status); // or else later work on this thread would join a transaction that never commits
      } catch (RuntimeException another) {
        e.addSuppressed(another);
      }
      throw e;
    }
  }

  @Override
  public Connection connection() {
    return connection;
  }

  @Override
  public void flush(boolean canRun) throws SQLException {
    hooksCanRun = canRun;
    if (!canRun) { // a join, possibly without an annotation
      CurrentRequest.markHandled();
      if (CurrentRequest.header(Tx.HEADER) == null) {
        Tx.find().map(Tx::id).ifPresent(ExpectedJoin::report);
      }
    }
    checkNotRollbackOnly();
    settings.cacheCheck.run(); // the work may have loaded a lazy mapper, whose cache is filled in beforeCommit
    // These are the steps of the manager's commit. It would take them after the prepare, when writes can no longer be part of the branch.
    Set<TransactionSynchronization> done = Collections.newSetFromMap(new IdentityHashMap<>());
    for (int known = -1; known < done.size(); ) { // a hook may register another
      known = done.size();
      TransactionSynchronizationManager.getSynchronizations().stream().filter(done::add).forEachOrdered(hook -> hook.beforeCommit(false));
    }
    TransactionSynchronizationUtils.triggerFlush();
    takeOverHooks();
    TransactionSynchronizationUtils.triggerBeforeCompletion();
    flushAsAtCommit(manager, status);
    if (HAS_HIBERNATE) {
      HibernateCompletion.run();
    }
    checkNotRollbackOnly();
    routing.beforeCommit();

    List<TransactionSynchronization> hooks = takeOverHooks(); // an entity listener may have registered more
    if (!canRun) {
      hooks.forEach(LostHooks::check);
      Optional.ofNullable(postCommitListener).ifPresent(LostHooks::checkPostCommitListener);
    }
    hasHooks = !hooks.isEmpty() || postCommitListener != null;
  }

  /** Replaces each hook of the application with its {@link Remainder}, and returns these hooks. */
  private List<TransactionSynchronization> takeOverHooks() {
    List<TransactionSynchronization> registered = TransactionSynchronizationManager.getSynchronizations();
    TransactionSynchronizationManager.clearSynchronization();
    TransactionSynchronizationManager.initSynchronization();
    List<TransactionSynchronization> hooks = new ArrayList<>();
    for (TransactionSynchronization hook : registered) {
      if (hook instanceof Marker) {
        TransactionSynchronizationManager.registerSynchronization(hook);
      } else {
        Remainder remainder = hook instanceof Remainder earlier ? earlier : new Remainder(hook);
        TransactionSynchronizationManager.registerSynchronization(remainder);
        hooks.add(remainder.hook);
      }
    }
    return hooks;
  }

  void awaitCommit(Class<?> listener) {
    postCommitListener = listener;
  }

  private void checkNotRollbackOnly() throws SQLException {
    if (status.isRollbackOnly()) {
      String message = "the local transaction is marked as rollback-only";
      SQLException failure = new SQLException(message, "25P02");
      if (Tx.find().isPresent()) { // a handler has no caller that expects Spring's exception
        throw new UnexpectedRollbackException(message, failure);
      }
      throw failure;
    }
  }

  @Override
  public boolean isSuspended() {
    return isOpen() && current().orElse(null) != this;
  }

  @Override
  public void onInnerRollback(Runnable task) {
    if (isSuspended() && TransactionSynchronizationManager.isSynchronizationActive()) {
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void afterCompletion(int completion) {
          if (completion == STATUS_ROLLED_BACK) {
            task.run();
          }
        }
      });
    }
  }

  /** A violated constraint or a serialization failure would have failed the manager's commit. */
  @Override
  public @Nullable RuntimeException translate(SQLException error) {
    boolean usual = String.valueOf(error.getSQLState()).matches("(23|40)...");
    return usual ? new SQLStateSQLExceptionTranslator().translate("own branch", null, error) : null;
  }

  @Override
  public boolean awaitsDecision() {
    return hooksCanRun;
  }

  @Override
  public boolean hasHooks() {
    return hasHooks;
  }

  @Override
  public void end(End how) throws SQLException {
    ending = how;
    routing.end();
    if (how == End.COMMIT) {
      manager.commit(status);
    } else if (how == End.COMMITTED) {
      // A write at this point would commit on its own, so it has to fail.
      try (Statement statement = connection.createStatement()) {
        statement.execute(isMySql(connection) ? "START TRANSACTION READ ONLY" : "SET TRANSACTION READ ONLY");
      } finally {
        commitWithoutFlush();
      }
    } else {
      manager.rollback(status); // which also clears an open-in-view EntityManager for the next try
    }
  }

  /** An entity that is dirty at every flush would fail this commit, and Hibernate would tell its listeners so. */
  private void commitWithoutFlush() {
    Runnable restore = HAS_HIBERNATE ? HibernateCompletion.suspendFlushing() : () -> {};
    try {
      manager.commit(status);
    } finally {
      restore.run();
    }
  }

  /** Identifies a branch's transaction. Spring suspends it together with the transaction. */
  private record Marker(SpringTransaction branch) implements TransactionSynchronization {
    @Override
    public void suspend() {
      EnclosingWork work = EnclosingWork.current();
      if (work != null && !(work instanceof ControllerCall)) { // a controller outlives its branches
        work.beforeSuspension(branch.settings.lazy.source());
      }
    }
  }

  /** What is left of a hook once its {@code beforeCommit} has run. */
  private final class Remainder implements TransactionSynchronization {
    private final TransactionSynchronization hook;
    private boolean completing;
    private boolean notified;

    Remainder(TransactionSynchronization hook) {
      this.hook = hook;
    }

    @Override
    public void suspend() {
      hook.suspend();
    }

    @Override
    public void resume() {
      hook.resume();
    }

    @Override
    public void beforeCompletion() {
      if (!completing) {
        completing = true;
        hook.beforeCompletion();
      }
    }

    @Override
    public void afterCommit() {
      notified = true;
      try {
        hook.afterCommit();
      } catch (Throwable failure) { // the caller would take it for a rollback
        System.getLogger("io.github.assenttx").log(Level.ERROR, "an after-commit hook failed; the work is committed", failure);
      }
    }

    @Override
    public void afterCompletion(int outcome) {
      // After a prepare, the manager sees only an empty transaction, whose commit may fail without affecting the branch.
      if (ending == End.COMMITTED && !notified) {
        afterCommit();
      }
      hook.afterCompletion(switch (ending) {
        case COMMITTED -> STATUS_COMMITTED;
        case IN_DOUBT -> STATUS_UNKNOWN;
        case ROLLBACK -> STATUS_ROLLED_BACK; // even if the connection had to be closed
        case COMMIT -> outcome;
      });
    }
  }
}
