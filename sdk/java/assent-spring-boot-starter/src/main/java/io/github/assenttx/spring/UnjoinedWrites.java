package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Tx;
import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionStatus;

/**
 * Rolls back a called service's plain transaction, whose writes would survive an abort of the caller's transaction.
 *
 * <ol>
 *   <li>{@link ControllerAdapter} limits the check to the time in which the controller runs.
 *   <li>{@link ControllerCall} picks the outermost transactions that are not branches. An inner one is separate on purpose.
 *   <li>Before such a transaction commits, {@link Propagations} says whether it is REQUIRES_NEW, and {@link WriteDetector} whether it
 *       has written. A transaction whose propagation is unknown counts as a plain one, because most templates are.
 * </ol>
 */
final class UnjoinedWrites implements TransactionExecutionListener {
  private static final System.Logger LOG = System.getLogger("io.github.assenttx");

  private final ObjectProvider<Assent> assent;
  private final ConfigurableTransactionManager manager;
  private final Propagations propagations;
  private final AtomicBoolean failureLogged = new AtomicBoolean();

  UnjoinedWrites(ObjectProvider<Assent> assent, ConfigurableTransactionManager manager, Propagations propagations) {
    this.assent = assent;
    this.manager = manager;
    this.propagations = propagations;
  }

  void listen() {
    List<TransactionExecutionListener> listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
    listeners.add(0, this); // before LocalCommitListener, so that a rejected transaction submits nothing
    manager.setTransactionExecutionListeners(listeners);
  }

  /** Never throws, because Spring would leave the transaction open. */
  @Override
  public void afterBegin(TransactionExecution transaction, @Nullable Throwable failure) {
    ControllerCall call = ControllerCall.current();
    ControllerCall.Outermost local = call == null || failure != null || !transaction.isNewTransaction() ? null : call.add(transaction);
    if (manager instanceof AssentJtaTransactionManager) { // see UnjoinedJtaWrites
      return;
    }
    if (local == null || transaction.isReadOnly() || Tx.find().isPresent()) { // the last is requiresNew without an own branch
      return;
    }
    try {
      local.detector = WriteDetector.begin();
    } catch (SQLException | RuntimeException e) {
      logFailure(e);
    }
  }

  @Override
  public void beforeCommit(TransactionExecution transaction) {
    ControllerCall call = ControllerCall.current();
    ControllerCall.Outermost local = call == null ? null : call.find(transaction);
    // JPA's manager also calls this for a rollback-only transaction, which it then rolls back.
    if (call == null || local == null || local.detector == null || transaction.isRollbackOnly()) {
      return;
    }
    if (Objects.equals(propagations.of(local), TransactionDefinition.PROPAGATION_REQUIRES_NEW)
        || !hasWritten((TransactionStatus) transaction, local.detector)) {
      return;
    }
    String name = transaction.getTransactionName().isEmpty() ? "a local transaction" : transaction.getTransactionName();
    throw refuse(assent.getObject(), call, name, "use @AssentJoin");
  }

  /** Aborts the caller's transaction, and returns the exception that rolls back the local one. */
  static IllegalStateException refuse(Assent assent, ControllerCall call, String transaction, String remedy) {
    CurrentRequest.markHandled(); // or else UnjoinedFilter would report the request again
    assent.refuseJoin(CurrentRequest::header);
    return new IllegalStateException("NOT_JOINED: " + call.request + " has the header " + Tx.HEADER + ", but " + transaction
        + " writes outside that transaction: " + remedy
        + ", or @Transactional(propagation = REQUIRES_NEW) if the write must survive an abort");
  }

  private boolean hasWritten(TransactionStatus status, WriteDetector detector) {
    if (PendingCommit.find().filter(pending -> !pending.isEmpty()).isPresent()) { // the operations write at other services
      return true;
    }
    SpringTransaction.flushAsAtCommit(manager, status); // JPA would send its writes only during the commit
    try {
      return detector.hasWritten();
    } catch (SQLException | RuntimeException e) {
      logFailure(e);
      return false;
    }
  }

  private void logFailure(Exception cause) {
    LOG.log(failureLogged.getAndSet(true) ? Level.DEBUG : Level.WARNING,
        "cannot check whether a local transaction writes outside its caller's transaction, so it may commit: " + cause);
  }
}
