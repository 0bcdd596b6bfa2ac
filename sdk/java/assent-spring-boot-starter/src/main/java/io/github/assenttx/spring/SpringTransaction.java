package io.github.assenttx.spring;

import io.github.assenttx.LocalTransaction;
import java.lang.System.Logger.Level;
import java.lang.reflect.Field;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionException;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalApplicationListener;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.ResourceHolderSynchronization;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;
import org.springframework.util.ReflectionUtils;

/** A branch's local transaction under Spring's transaction manager, so that JPA, JdbcTemplate and {@code @Transactional} take part. */
final class SpringTransaction implements LocalTransaction {
  /** Suspends a completed transaction whose hooks are running. Work that took part in that one would never commit. */
  private static final TransactionDefinition SEPARATE = new DefaultTransactionDefinition(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
  static final boolean HAS_HIBERNATE = AssentAutoConfiguration.isPresent("org.hibernate.Session")
      && AssentAutoConfiguration.isPresent("org.springframework.orm.jpa.EntityManagerHolder");

  private final PlatformTransactionManager manager;
  private final TransactionStatus status;
  private final Connection connection;
  private final Runnable cacheCheck;
  private boolean hooksCanRun;
  private boolean hasHooks;
  private End ending = End.IN_DOUBT;

  private SpringTransaction(PlatformTransactionManager manager, TransactionStatus status, Connection connection, Runnable cacheCheck) {
    this.manager = manager;
    this.status = status;
    this.connection = connection;
    this.cacheCheck = cacheCheck;
  }

  static boolean isMySql(Connection connection) throws SQLException {
    return connection.getMetaData().getDatabaseProductName().equals("MySQL");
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

  static SpringTransaction begin(PlatformTransactionManager manager, DataSource source, Runnable cacheCheck) throws SQLException {
    checkNoneActive();
    TransactionStatus status;
    try {
      status = ControllerCall.beginBranch(() -> manager.getTransaction(SEPARATE));
    } catch (TransactionException e) {
      throw new SQLException(e.getMessage(), e);
    }
    try {
      PendingCommit.detach();
      if (TransactionSynchronizationManager.getResource(source) instanceof ConnectionHolder holder) {
        return new SpringTransaction(manager, status, holder.getConnection(), cacheCheck); // Hibernate may connect only now
      }
      throw new IllegalStateException(manager.getClass().getName() + " does not manage the connections of the application's DataSource");
    } catch (RuntimeException e) {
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
    }
    checkNotRollbackOnly();
    cacheCheck.run(); // the work may have loaded a lazy mapper, whose cache is filled in beforeCommit
    // The manager would run these only after the prepare, when their writes could no longer be part of the branch.
    Set<TransactionSynchronization> done = Collections.newSetFromMap(new IdentityHashMap<>());
    for (int known = -1; known < done.size(); ) { // a hook may register another
      known = done.size();
      TransactionSynchronizationManager.getSynchronizations().stream().filter(done::add).forEachOrdered(hook -> hook.beforeCommit(false));
    }
    TransactionSynchronizationUtils.triggerFlush();
    status.flush();
    if (HAS_HIBERNATE) {
      HibernateCompletion.run();
    }
    checkNotRollbackOnly();

    List<TransactionSynchronization> hooks = TransactionSynchronizationManager.getSynchronizations();
    for (TransactionSynchronization hook : hooks) {
      if (!canRun && awaitsCommit(hook)) {
        throw new IllegalStateException("an after-commit hook (" + hook.getClass().getName() + ") would never run, because the branch "
            + "commits after this process has finished with it: use an action after the commit instead");
      }
    }
    hasHooks = !hooks.isEmpty();
    TransactionSynchronizationManager.clearSynchronization();
    TransactionSynchronizationManager.initSynchronization();
    hooks.forEach(hook -> TransactionSynchronizationManager.registerSynchronization(new Remainder(hook)));
  }

  private void checkNotRollbackOnly() throws SQLException {
    if (status.isRollbackOnly()) {
      throw new SQLException("the local transaction is marked as rollback-only", "25P02");
    }
  }

  private static boolean awaitsCommit(TransactionSynchronization hook) {
    Field field = ReflectionUtils.findField(hook.getClass(), "listener", TransactionalApplicationListener.class);
    if (field != null) { // a @TransactionalEventListener, whose phase is not exposed
      ReflectionUtils.makeAccessible(field);
      return ReflectionUtils.getField(field, hook) instanceof TransactionalApplicationListener<?> listener
          && listener.getTransactionPhase() == TransactionPhase.AFTER_COMMIT;
    }
    // Transacted JMS sessions and RabbitMQ channels commit in the latter two methods.
    Set<String> names = hook instanceof ResourceHolderSynchronization
        ? Set.of("afterCommit", "processResourceAfterCommit", "afterCompletion") : Set.of("afterCommit");
    return Stream.of(ReflectionUtils.getAllDeclaredMethods(hook.getClass())).anyMatch(method -> names.contains(method.getName())
        && !Set.of(TransactionSynchronization.class, ResourceHolderSynchronization.class).contains(method.getDeclaringClass()));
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
    if (how == End.COMMIT) {
      manager.commit(status);
    } else if (how == End.COMMITTED) {
      // The manager flushes once more. A write at this point would commit on its own, so it has to fail.
      try (Statement statement = connection.createStatement()) {
        statement.execute(isMySql(connection) ? "START TRANSACTION READ ONLY" : "SET TRANSACTION READ ONLY");
      } finally {
        manager.commit(status);
      }
    } else {
      manager.rollback(status); // which also clears an open-in-view EntityManager for the next try
    }
  }

  /** What is left of a hook once its {@code beforeCommit} has run. */
  private final class Remainder implements TransactionSynchronization {
    private final TransactionSynchronization hook;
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
      hook.beforeCompletion();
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
      // After a prepare, the manager sees only an empty transaction, whose commit fails if an entity is dirty at every flush.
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
