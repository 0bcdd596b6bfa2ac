package io.github.assenttx.spring;

import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionStatus;

/** Runs {@link SeparateWrites} for one of Spring's managers. If the database cannot say whether it has written, the transaction commits. */
final class SeparateWritesListener implements TransactionExecutionListener {
  private static final System.Logger LOG = System.getLogger("io.github.assenttx");

  private final ConfigurableTransactionManager manager;
  private final Propagations propagations;
  private final AtomicBoolean failureLogged = new AtomicBoolean();

  private SeparateWritesListener(ConfigurableTransactionManager manager, Propagations propagations) {
    this.manager = manager;
    this.propagations = propagations;
  }

  /** Gives each manager a listener. That is no bean, because Spring Boot would add it only to the manager that it creates itself. */
  static BeanPostProcessor onEachManager(Propagations propagations) {
    return new BeanPostProcessor() {
      @Override
      public Object postProcessBeforeInitialization(Object bean, String name) {
        if (bean instanceof ConfigurableTransactionManager manager) {
          List<TransactionExecutionListener> listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
          listeners.addFirst(new SeparateWritesListener(manager, propagations)); // so that a rejected local commit submits nothing
          manager.setTransactionExecutionListeners(listeners);
        }
        return bean;
      }
    };
  }

  /** Never throws, because Spring would leave the transaction open. */
  @Override
  public void afterBegin(TransactionExecution transaction, @Nullable Throwable failure) {
    EnclosingWork work = EnclosingWork.current();
    if (work == null || failure != null || !transaction.isNewTransaction()) {
      return;
    }
    propagations.reportTemplate(transaction, work);
    if (!transaction.isReadOnly() && !(manager instanceof AssentJtaTransactionManager)) {
      watch(transaction, work);
    }
    ControllerCall.noteBegin(transaction);
  }

  private void watch(TransactionExecution transaction, EnclosingWork work) {
    String name = transaction.getTransactionName();
    SeparateWrites check = SeparateWrites.begin(SeparateWrites.Kind.LOCAL, name.isEmpty() ? "a local transaction" : name);
    try {
      if (check != null && WriteDetector.begin(transaction) instanceof WriteDetector detector) {
        check.watch(detector);
        work.watch(transaction, check);
      }
    } catch (SQLException | RuntimeException e) {
      logFailure(e);
    }
  }

  @Override
  public void beforeCommit(TransactionExecution transaction) {
    EnclosingWork work = EnclosingWork.current();
    SeparateWrites check = work == null ? null : work.checkOf(transaction);
    if (check == null || transaction.isRollbackOnly()) { // JPA's manager announces the commit of such a transaction, and then rolls it back
      return;
    }
    boolean hasOperations = PendingCommit.find().filter(pending -> !pending.isEmpty()).isPresent();
    if (!hasOperations) { // JPA would send its writes only during the commit
      CommitSteps.run(() -> SpringTransaction.flushAsAtCommit(manager, (TransactionStatus) transaction));
    }
    try {
      check.beforeCommit(hasOperations);
    } catch (SQLException e) {
      logFailure(e);
    }
  }

  private void logFailure(Exception cause) {
    LOG.log(failureLogged.getAndSet(true) ? Level.DEBUG : Level.WARNING,
        "cannot check whether a local transaction writes outside an Assent transaction, so it may commit: " + cause);
  }
}
