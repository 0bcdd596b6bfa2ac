package io.github.assenttx;

import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/**
 * Stops the function on the current thread once its transaction cannot commit. JDBC ignores interrupts, so it also cancels the local
 * work. That frees the branch's rows and keys even if the function runs on.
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
    boolean byCaller = thread.isInterrupted();
    if (local != null) {
      local.cancel(); // first, because an interrupt closes a virtual thread's socket and leaves its statement running
    }
    if (!byCaller && !thread.isInterrupted()) {
      interrupted = true;
      thread.interrupt();
    }
  }

  /** Returns whether the canceler has interrupted the function, and clears that interrupt. The function's thread must call it. */
  synchronized boolean stop() {
    if (interrupted && !stopped) {
      Thread.interrupted();
    }
    stopped = true;
    if (next != null) {
      next.cancel(false);
    }
    return interrupted;
  }
}
