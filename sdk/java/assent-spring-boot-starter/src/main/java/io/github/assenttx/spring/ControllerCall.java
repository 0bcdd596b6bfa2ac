package io.github.assenttx.spring;

import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionExecution;

/** The state of {@link UnjoinedWrites} for a thread that runs a controller whose request names a transaction. */
final class ControllerCall {
  private static final ThreadLocal<ControllerCall> CURRENT = new ThreadLocal<>();

  /** The request's method and path. */
  final String request;
  private boolean beginningBranch;
  private @Nullable Outermost outermost;

  /** A local transaction that has begun outside any other. */
  static final class Outermost {
    final TransactionExecution transaction;
    /** Null if the transaction is not checked. */
    @Nullable WriteDetector detector;
    /** Null unless {@link Propagations} has seen the transaction's method. */
    @Nullable Integer propagation;

    private Outermost(TransactionExecution transaction) {
      this.transaction = transaction;
    }
  }

  private ControllerCall(String request) {
    this.request = request;
  }

  static void start(String request) {
    CURRENT.set(new ControllerCall(request));
  }

  static void end() {
    CURRENT.remove();
  }

  static @Nullable ControllerCall current() {
    return CURRENT.get();
  }

  /** Begins the local transaction of a branch, whose outcome Assent decides. */
  static <T> T beginBranch(Supplier<T> begin) {
    ControllerCall call = current();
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

  /**
   * Notes a new transaction, and returns null if it is a branch or has begun inside another. Spring completes a transaction only after its
   * after-commit listeners, so their transactions are inside it too.
   */
  @Nullable Outermost add(TransactionExecution transaction) {
    if (isInTransaction()) {
      return null;
    }
    outermost = new Outermost(transaction);
    return beginningBranch ? null : outermost;
  }

  boolean isInTransaction() {
    return outermost != null && !outermost.transaction.isCompleted();
  }

  @Nullable Outermost find(@Nullable TransactionExecution transaction) {
    return outermost != null && outermost.transaction == transaction ? outermost : null;
  }
}
