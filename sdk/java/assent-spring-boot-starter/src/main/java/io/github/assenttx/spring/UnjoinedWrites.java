package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Tx;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;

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
  private final ObjectProvider<Assent> assent;
  private final WriteCheck check;
  private final Propagations propagations;

  UnjoinedWrites(ObjectProvider<Assent> assent, WriteCheck check, Propagations propagations) {
    this.assent = assent;
    this.check = check;
    this.propagations = propagations;
  }

  /** Never throws, because Spring would leave the transaction open. */
  @Override
  public void afterBegin(TransactionExecution transaction, @Nullable Throwable failure) {
    ControllerCall call = ControllerCall.current();
    ControllerCall.Outermost local = call == null || failure != null || !transaction.isNewTransaction() ? null : call.add(transaction);
    if (local != null && Tx.find().isEmpty()) { // or else it is in requiresNew without an own branch, which SeparateWrites checks
      local.detector = check.watch(transaction);
    }
  }

  @Override
  public void beforeCommit(TransactionExecution transaction) {
    ControllerCall call = ControllerCall.current();
    ControllerCall.Outermost local = call == null ? null : call.find(transaction);
    if (call == null || local == null || local.detector == null) {
      return;
    }
    if (!Objects.equals(propagations.of(local), TransactionDefinition.PROPAGATION_REQUIRES_NEW)
        && check.hasWritten(transaction, local.detector)) {
      throw refuse(assent.getObject(), call, WriteCheck.nameOf(transaction), "use @AssentJoin");
    }
  }

  /** Aborts the caller's transaction, and returns the exception that rolls back the local one. */
  static IllegalStateException refuse(Assent assent, ControllerCall call, String transaction, String remedy) {
    CurrentRequest.markHandled(); // or else UnjoinedFilter would report the request again
    assent.refuseJoin(CurrentRequest::header);
    return new IllegalStateException("NOT_JOINED: " + call.request + " has the header " + Tx.HEADER + ", but " + transaction
        + " writes outside that transaction: " + remedy
        + ", or @Transactional(propagation = REQUIRES_NEW) if the write must survive an abort");
  }
}
