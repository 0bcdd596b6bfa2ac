package io.github.assenttx;

import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** A moment on the monotonic clock. An interrupt of the current thread counts as its end. */
final class Deadline {
  private volatile long nanos;
  /** The transaction's timeout on which a default deadline rests. It is null if the deadline is fixed. */
  private @Nullable Duration assumedTimeout;
  private final @Nullable Deadline limit;

  Deadline(long nanos) {
    this(nanos, null, null);
  }

  private Deadline(long nanos, @Nullable Duration assumedTimeout, @Nullable Deadline limit) {
    this.nanos = nanos;
    this.assumedTimeout = assumedTimeout;
    this.limit = limit;
  }

  static Deadline after(Duration duration) {
    return new Deadline(System.nanoTime() + duration.toNanos());
  }

  /** Returns a copy that {@linkplain #follow follows} the transaction's timeout. */
  Deadline assuming(Duration timeout) {
    return new Deadline(nanos, timeout, limit);
  }

  /** Returns a copy that never passes another deadline, even if it grows. */
  Deadline limitedBy(Deadline other) {
    return new Deadline(nanos, assumedTimeout, other);
  }

  /** Grows by the difference if a response shows a longer timeout than was assumed. The coordinator adds time for slow actions. */
  void follow(Json view) {
    Duration shown = assumedTimeout == null ? null : view.get("timeout").duration();
    if (shown != null && assumedTimeout != null && shown.compareTo(assumedTimeout) > 0) {
      nanos = nanos + shown.minus(assumedTimeout).toNanos();
      assumedTimeout = shown;
    }
  }

  long nanos() {
    return limit != null && limit.nanos() - nanos < 0 ? limit.nanos() : nanos;
  }

  Deadline orEarlier(Deadline other) {
    return nanos() - other.nanos() < 0 ? this : other;
  }

  Deadline orLater(Deadline other) {
    return nanos() - other.nanos() > 0 ? this : other;
  }

  long millisLeft() {
    return Thread.currentThread().isInterrupted() ? 0 : Math.max(0, TimeUnit.NANOSECONDS.toMillis(nanos() - System.nanoTime()));
  }

  boolean hasPassed() {
    return millisLeft() == 0;
  }

  /** Takes a permit, unless the deadline passes first. */
  boolean acquire(Semaphore permits) {
    try {
      return permits.tryAcquire(millisLeft(), TimeUnit.MILLISECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      return false;
    }
  }

  /** Sleeps, but not beyond the deadline, and returns whether any time is left. */
  boolean sleep(long millis) {
    try {
      Thread.sleep(Math.min(millis, millisLeft()));
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    return !hasPassed();
  }
}
