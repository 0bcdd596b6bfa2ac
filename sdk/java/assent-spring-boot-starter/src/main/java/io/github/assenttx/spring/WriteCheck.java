package io.github.assenttx.spring;

import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionStatus;

/** Finds out whether a transaction of one manager has written. If its database cannot say, that is logged, and the result is false. */
final class WriteCheck {
  private static final System.Logger LOG = System.getLogger("io.github.assenttx");

  private final ConfigurableTransactionManager manager;
  private final AtomicBoolean failureLogged = new AtomicBoolean();

  private WriteCheck(ConfigurableTransactionManager manager) {
    this.manager = manager;
  }

  /** Gives each manager a listener. That is no bean, because Spring Boot would add it only to the manager that it creates itself. */
  static BeanPostProcessor onEachManager(Function<WriteCheck, TransactionExecutionListener> listener) {
    return new BeanPostProcessor() {
      @Override
      public Object postProcessBeforeInitialization(Object bean, String name) {
        if (bean instanceof ConfigurableTransactionManager manager) {
          List<TransactionExecutionListener> listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
          listeners.addFirst(listener.apply(new WriteCheck(manager))); // so that a rejected local commit submits nothing
          manager.setTransactionExecutionListeners(listeners);
        }
        return bean;
      }
    };
  }

  /** Returns null if a transaction that has just begun needs no check here, or cannot have one. It never throws. */
  @Nullable WriteDetector watch(TransactionExecution transaction) {
    if (transaction.isReadOnly() || manager instanceof AssentJtaTransactionManager) { // see JtaWrites
      return null;
    }
    try {
      return WriteDetector.begin(transaction);
    } catch (SQLException | RuntimeException e) {
      logFailure(e);
      return null;
    }
  }

  /** Call it just before the commit. */
  boolean hasWritten(TransactionExecution transaction, WriteDetector detector) {
    if (transaction.isRollbackOnly()) { // JPA's manager announces the commit of such a transaction, and then rolls it back
      return false;
    }
    if (PendingCommit.find().filter(pending -> !pending.isEmpty()).isPresent()) { // the operations write at other services
      return true;
    }
    SpringTransaction.flushAsAtCommit(manager, (TransactionStatus) transaction); // JPA would send its writes only during the commit
    try {
      return detector.hasWritten();
    } catch (SQLException | RuntimeException e) {
      logFailure(e);
      return false;
    }
  }

  static String nameOf(TransactionExecution transaction) {
    return transaction.getTransactionName().isEmpty() ? "a local transaction" : transaction.getTransactionName();
  }

  private void logFailure(Exception cause) {
    LOG.log(failureLogged.getAndSet(true) ? Level.DEBUG : Level.WARNING,
        "cannot check whether a local transaction writes outside an Assent transaction, so it may commit: " + cause);
  }
}
