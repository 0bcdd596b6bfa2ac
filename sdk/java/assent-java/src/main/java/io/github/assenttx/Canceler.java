package io.github.assenttx;

import java.sql.SQLException;
import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/**
 * Stops the function on the current thread once its transaction cannot commit. It cancels the local work, which frees the branch's
 * rows and keys even if the function runs on. It interrupts only on request, because that can close a channel that other threads share.
 */
final class Canceler {
  private static final long POLL_MILLIS = 500;
  /** A function that is already failing gets this long to clean up and throw its own exception. */
  private static final long GRACE_MILLIS = 1000;

  private final Thread thread = Thread.currentThread();
  private final @Nullable LocalWork local;
  private final BooleanSupplier doomed;
  private @Nullable Future<?> next;
  private boolean stopped;
  private boolean canceled;
  private boolean mayInterrupt;
  private boolean interrupted;

  /** {@code doomed} must not block. */
  Canceler(@Nullable LocalWork local, BooleanSupplier doomed) {
    this.local = local;
    this.doomed = doomed;
    poll(false);
  }

  private synchronized void poll(boolean graceIsOver) {
    if (stopped) {
      return;
    }
    if (!doomed.getAsBoolean() && !thread.isInterrupted()) {
      next = Background.after(POLL_MILLIS, () -> poll(false));
    } else if (!graceIsOver) {
      next = Background.after(GRACE_MILLIS, () -> poll(true));
    } else {
      cancel();
    }
  }

  private void cancel() {
    canceled = !thread.isInterrupted(); // otherwise the caller is canceling, and expects the function's own exception
    if (local != null) {
      local.cancel(); // first, because an interrupt closes a virtual thread's socket and leaves its statement running
    }
    interruptIfDue();
  }

  synchronized void allowInterrupt() {
    mayInterrupt = true;
    interruptIfDue();
  }

  private void interruptIfDue() {
    if (canceled && mayInterrupt && !stopped && !thread.isInterrupted()) {
      interrupted = true;
      thread.interrupt();
    }
  }

  /** Returns whether the cancellation may have caused the function's failure. */
  synchronized boolean provoked(Exception failure) {
    boolean closedConnection = canceled && local != null;
    return interrupted || closedConnection && Sql.cause(failure, SQLException.class, e -> true) != null;
  }

  /** Clears the canceler's interrupt, if any. The function's thread must call it. */
  synchronized void stop() {
    if (interrupted && !stopped) {
      Thread.interrupted();
    }
    stopped = true;
    if (next != null) {
      next.cancel(false);
    }
  }
}
