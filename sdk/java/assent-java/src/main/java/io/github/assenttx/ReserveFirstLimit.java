package io.github.assenttx;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/**
 * Bounds the calls of one deciding service that have submitted and lack a connection. Without the bound, a burst would reserve more than
 * the pool can store within the idle timeout.
 *
 * <pre>
 * WAITING --- SUBMITTING --------------- RESERVED --- CLOSED
 *                 |                         |
 *                 +-- no response: STUCK ---+
 * </pre>
 *
 * <p>A stuck submission does not count, so that a hung service or a hot key does not hold up other calls. It counts again once it has its
 * mark, even above the limit, so that new calls wait while the pool is behind.
 */
final class ReserveFirstLimit {
  /** The interval at which a submission without a response is tested for being stuck. */
  static final long SLOW_MILLIS = 250;
  /** A multiple of the limit. By default, the calls in flight can then exceed the 1,000 waiters that the coordinator allows for a key. */
  private static final long MAX_STUCK_IN_SILENCE = 3;

  private final int limit;
  private final LongSupplier clockMillis;
  private final Deque<Permit> waiting = new ArrayDeque<>();
  /** The permits that are SUBMITTING or RESERVED. No caller waits while they are fewer than the limit. */
  private int counted;
  private int stuck;
  private boolean oldestIsNext = true;
  /** The shortest recent time from a submission to its mark. A longer one replaces it only after every permit's test has seen it. */
  private long quickest;
  private long quickestAt;
  /** When a submission was last found stuck. */
  private long stuckAt;

  private enum State {
    WAITING, SUBMITTING, STUCK, RESERVED, CLOSED;

    boolean counts() {
      return this == SUBMITTING || this == RESERVED;
    }
  }

  ReserveFirstLimit(int limit) {
    this(limit, () -> System.nanoTime() / 1_000_000);
  }

  ReserveFirstLimit(int limit, LongSupplier clockMillis) {
    this.limit = limit;
    this.clockMillis = clockMillis;
    this.stuckAt = clockMillis.getAsLong();
    this.quickestAt = stuckAt - 2 * SLOW_MILLIS; // which is not recent
  }

  /** Waits until the caller may submit, and returns null if the deadline passes first. */
  @Nullable Permit acquire(Deadline deadline) {
    Permit permit = new Permit();
    synchronized (this) {
      waiting.addLast(permit);
      admit();
    }
    if (!deadline.acquire(permit.admitted) || deadline.hasPassed()) {
      permit.close();
      return null;
    }
    permit.watch();
    return permit;
  }

  /** Alternates, so that no caller starves, and a new call does not queue behind a whole backlog for a hung service. */
  private void admit() {
    while (counted < limit && !waiting.isEmpty()) {
      Permit next = oldestIsNext ? waiting.removeFirst() : waiting.removeLast();
      oldestIsNext = !oldestIsNext;
      next.state = State.SUBMITTING;
      next.admittedAt = clockMillis.getAsLong();
      counted++;
      next.admitted.release();
    }
  }

  /** A submission's age is not enough. If Assent is slow for all calls, further submissions would only queue there until they time out. */
  private boolean isStuck(long waited, long now) {
    if (waited < SLOW_MILLIS) {
      return false;
    }
    if (now - stuckAt >= SLOW_MILLIS) { // lets one more call find out whether others would be quick
      return true;
    }
    if (waited < 2 * quickest) { // all calls are about this slow
      return false;
    }
    boolean overtaken = now - quickestAt < 2 * SLOW_MILLIS;
    return overtaken || stuck < MAX_STUCK_IN_SILENCE * limit; // without any marks, one service may hang, or Assent may be swamped
  }

  /** One call's share of the limit. The limit's monitor guards its fields. */
  final class Permit {
    /** A wait on a monitor would pin a virtual thread to its carrier. */
    private final Semaphore admitted = new Semaphore(0);
    private State state = State.WAITING;
    private long admittedAt;
    private @Nullable Future<?> timer;

    private Permit() {}

    private void watch() {
      synchronized (ReserveFirstLimit.this) {
        freeIfStuck();
        if (state == State.SUBMITTING) {
          timer = Background.after(SLOW_MILLIS, this::watch);
        }
      }
    }

    void freeIfStuck() {
      synchronized (ReserveFirstLimit.this) {
        long now = clockMillis.getAsLong();
        if (state == State.SUBMITTING && isStuck(now - admittedAt, now)) {
          stuckAt = now;
          moveTo(State.STUCK);
        }
      }
    }

    /** Reports that the submission has its mark. */
    void reserved() {
      synchronized (ReserveFirstLimit.this) {
        long now = clockMillis.getAsLong();
        if (now - admittedAt < quickest || now - quickestAt > SLOW_MILLIS) {
          quickest = now - admittedAt;
          quickestAt = now;
        }
        moveTo(State.RESERVED);
      }
    }

    /** Reports that the call has its connection, or has failed. It may be repeated. */
    void close() {
      synchronized (ReserveFirstLimit.this) {
        moveTo(State.CLOSED);
      }
    }

    private void moveTo(State next) {
      if (timer != null) {
        timer.cancel(false);
      }
      if (state == State.WAITING) {
        waiting.remove(this);
      }
      counted += (next.counts() ? 1 : 0) - (state.counts() ? 1 : 0);
      stuck += (next == State.STUCK ? 1 : 0) - (state == State.STUCK ? 1 : 0);
      state = next;
      admit();
    }
  }
}
