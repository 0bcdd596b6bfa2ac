package io.github.assenttx;

import java.time.Duration;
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
 *
 * <p>A call that waits long for its connection lowers the limit to what the pool has served. Each call that gets its connection promptly
 * raises the limit by one again.
 *
 * <p>A waiting call is late when a quarter of its time is left, and would often run its actions only to undo them. Late calls get only the
 * permits that no other call needs, newest first.
 */
final class ReserveFirstLimit {
  /** The interval at which a submission without a response is tested for being stuck. */
  static final long SLOW_MILLIS = 250;

  private final int limit;
  private final LongSupplier clockMillis;
  private final Deque<Permit> waiting = new ArrayDeque<>();
  private final Deque<Permit> late = new ArrayDeque<>();
  /** The permits that are SUBMITTING or RESERVED. No caller waits while they are fewer than the current limit. */
  private int counted;
  /** The limit that applies now. */
  private int current;
  /** How many calls have got a connection. */
  private long served;
  /** The numbers of the latest submission, and of the latest that has got its mark. */
  private long submitted;
  private long lastMarked;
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
    this.current = limit;
    this.clockMillis = clockMillis;
    this.stuckAt = clockMillis.getAsLong();
    this.quickestAt = stuckAt - 2 * SLOW_MILLIS; // which is not recent
  }

  /** Waits until the caller may submit, and returns null if the deadline passes first. */
  @Nullable Permit acquire(Deadline deadline) {
    return acquire(Deadline.after(Duration.ofMillis(deadline.millisLeft() * 3 / 4)), deadline);
  }

  @Nullable Permit acquire(Deadline lateAt, Deadline deadline) {
    Permit permit = new Permit();
    synchronized (this) {
      waiting.addLast(permit);
      admit();
    }
    boolean admitted = lateAt.acquire(permit.admitted);
    if (!admitted) {
      synchronized (this) {
        if (waiting.remove(permit)) {
          late.addLast(permit);
        }
      }
      admitted = deadline.acquire(permit.admitted);
    }
    if (!admitted || deadline.hasPassed()) {
      permit.close();
      return null;
    }
    permit.watch();
    return permit;
  }

  /** Alternates, so that no caller starves, and a new call does not queue behind a whole backlog for a hung service. */
  private void admit() {
    while (counted < current && waiting.size() + late.size() > 0) {
      Permit next = waiting.isEmpty() ? late.removeLast() : oldestIsNext ? waiting.removeFirst() : waiting.removeLast();
      oldestIsNext = !oldestIsNext;
      next.state = State.SUBMITTING;
      next.admittedAt = clockMillis.getAsLong();
      next.testedAt = next.admittedAt;
      next.number = ++submitted;
      counted++;
      next.admitted.release();
    }
  }

  /** One call's share of the limit. The limit's monitor guards its fields. */
  final class Permit {
    /** A wait on a monitor would pin a virtual thread to its carrier. */
    private final Semaphore admitted = new Semaphore(0);
    private State state = State.WAITING;
    private long number;
    private long admittedAt;
    private long testedAt;
    private boolean wasOvertaken;
    private long markedAt;
    private long servedAtMark;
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

    /** A submission's age is not enough. If all calls are slow, further submissions would only queue until they time out. */
    void freeIfStuck() {
      synchronized (ReserveFirstLimit.this) {
        long now = clockMillis.getAsLong();
        if (state != State.SUBMITTING || now - testedAt < SLOW_MILLIS) {
          return;
        }
        boolean overtaken = number < lastMarked && now - admittedAt >= 2 * quickest;
        // One more call probes whether others would be quick. The newest is the least likely to belong to the backlog.
        boolean probes = now - stuckAt >= SLOW_MILLIS;
        // When a stalled service recovers, its backlog is overtaken for a moment, but is about to succeed.
        if (probes || wasOvertaken || (overtaken && testedAt == admittedAt)) {
          stuckAt = now;
          oldestIsNext = oldestIsNext && !probes;
          moveTo(State.STUCK);
        }
        testedAt = now;
        wasOvertaken = overtaken;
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
        lastMarked = Math.max(lastMarked, number);
        markedAt = now;
        servedAtMark = served;
        moveTo(State.RESERVED);
      }
    }

    /** Reports that the call has its connection. It had the allowed time from its mark to commit. */
    void connected(Duration allowed) {
      synchronized (ReserveFirstLimit.this) {
        served++;
        long waited = clockMillis.getAsLong() - markedAt;
        // The limit can double before a longer wait shows, and calls expire at three quarters.
        long target = Math.max(allowed.toMillis() / 4, 0);
        long fitting = waited > target ? (served - servedAtMark) * target / waited : current + 1L;
        current = (int) Math.min(Math.max(fitting, 1), limit);
        moveTo(State.CLOSED);
      }
    }

    /** Frees the permit, whatever has happened. It may be repeated. */
    void close() {
      synchronized (ReserveFirstLimit.this) {
        moveTo(State.CLOSED);
      }
    }

    private void moveTo(State next) {
      if (timer != null) {
        timer.cancel(false);
      }
      if (state == State.WAITING && !late.remove(this)) {
        waiting.remove(this);
      }
      counted += (next.counts() ? 1 : 0) - (state.counts() ? 1 : 0);
      state = next;
      admit();
    }
  }
}
