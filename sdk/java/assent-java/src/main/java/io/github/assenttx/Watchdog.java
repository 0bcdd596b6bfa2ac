package io.github.assenttx;

import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/**
 * Interrupts the current thread once its wait has become pointless. JDBC has no other way to end a wait for a pool, and the wait cannot
 * move to another thread, because frameworks bind a transaction to the thread that begins it.
 */
final class Watchdog {
  private static final long POLL_MILLIS = 1000;

  private final Thread waiter = Thread.currentThread();
  private final Deadline deadline;
  private final BooleanSupplier pointless;
  private @Nullable Future<?> next;
  private boolean stopped;
  private boolean fired;

  Watchdog(Deadline deadline, BooleanSupplier pointless) {
    this.deadline = deadline;
    this.pointless = pointless;
    advance(false);
  }

  private synchronized void advance(boolean fire) {
    if (stopped) {
      return;
    }
    if (!fire) {
      next = Background.after(Math.min(POLL_MILLIS, deadline.millisLeft()),
          () -> advance(deadline.hasPassed() || pointless.getAsBoolean()));
    } else if (!waiter.isInterrupted()) {
      fired = true;
      waiter.interrupt();
    }
  }

  synchronized boolean hasFired() {
    return fired;
  }

  /** Must be called by the waiting thread, whose interrupt it clears if it was the watchdog's. */
  synchronized void stop() {
    stopped = true;
    if (next != null) {
      next.cancel(false);
    }
    if (fired) {
      Thread.interrupted();
    }
  }
}
