package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Tx;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;

/**
 * The work of a thread that runs a controller whose request names a transaction. Only its outermost transactions that are not branches
 * are checked. An inner one is separate on purpose.
 */
final class ControllerCall extends EnclosingWork {
  private static final ThreadLocal<ControllerCall> CURRENT = new ThreadLocal<>();

  /** The request's method and path. */
  private final String request;
  private final Supplier<Assent> assent;
  private boolean beginningBranch;
  private @Nullable TransactionExecution outermost;

  private ControllerCall(String request, Supplier<Assent> assent) {
    this.request = request;
    this.assent = assent;
  }

  static void start(String request, Supplier<Assent> assent) {
    CURRENT.set(new ControllerCall(request, assent));
  }

  static void end() {
    CURRENT.remove();
  }

  static @Nullable ControllerCall ofThread() {
    return CURRENT.get();
  }

  /** Begins the local transaction of a branch, whose outcome Assent decides. */
  static <T> T beginBranch(Supplier<T> begin) {
    ControllerCall call = ofThread();
    if (call == null) {
      return begin.get();
    }
    call.beginningBranch = true;
    try {
      return begin.get();
    } finally {
      call.beginningBranch = false;
    }
  }

  /** Notes any new transaction of the thread, even inside an Assent transaction's function, because a branch's hooks run after that. */
  static void noteBegin(TransactionExecution transaction) {
    if (ofThread() instanceof ControllerCall call && !call.isInTransaction()) {
      call.outermost = transaction;
    }
  }

  /** Spring completes a transaction only after its after-commit listeners, so their transactions are inside it too. */
  private boolean isInTransaction() {
    return outermost != null && !outermost.isCompleted();
  }

  @Override
  boolean isLeftOnPurpose() {
    return beginningBranch || isInTransaction() || super.isLeftOnPurpose();
  }

  /** NOT_SUPPORTED suspends nothing here, because the controller has not joined the caller's transaction. */
  @Override
  boolean isSeparate(int propagation) {
    return propagation == TransactionDefinition.PROPAGATION_REQUIRES_NEW;
  }

  /** Also aborts the caller's transaction. */
  @Override
  IllegalStateException refuse(SeparateWrites.Kind kind, String transaction) {
    CurrentRequest.markHandled(); // or else UnjoinedFilter would report the request again
    assent.get().refuseJoin(CurrentRequest::header);
    String remedy = switch (kind) {
      case LOCAL -> "use @AssentJoin";
      case JTA -> "do not send the header";
    };
    return new IllegalStateException("NOT_JOINED: " + request + " has the header " + Tx.HEADER + ", but " + transaction
        + " writes outside that transaction: " + remedy
        + ", or @Transactional(propagation = REQUIRES_NEW) if the write must survive an abort");
  }
}
