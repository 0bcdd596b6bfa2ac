package io.github.assenttx;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;

/**
 * Bounds the calls of one deciding service that have submitted and lack a connection. Without the bound, a burst would reserve more than
 * the pool can store within the idle timeout.
 *
 * <pre>
 * WAITING --- SUBMITTING -------------- RESERVED --- CLOSED
 *                 |                        |
 *                 +-- no response: SLOW ---+
 * </pre>
 *
 * <p>A slow submission does not count, so that a hung service or a hot key does not hold up other calls. It counts again once it has its
 * response, even above the limit, so that new calls wait while the pool is behind.
 */
final class ReserveFirstLimit {
  private static final long SLOW_MILLIS = 250;

  private final int limit;
  private final long slowMillis;
  private final Deque<Permit> waiting = new ArrayDeque<>();
  /** The number of permits whose state counts. No caller waits while it is below the limit. */
  private int counted;
  private boolean oldestIsNext = true;

  private enum State {
    WAITING, SUBMITTING, SLOW, RESERVED, CLOSED;

    int weight() {
      return this == SUBMITTING || this == RESERVED ? 1 : 0;
    }
  }

  ReserveFirstLimit(int limit) {
    this(limit, SLOW_MILLIS);
  }

  ReserveFirstLimit(int limit, long slowMillis) {
    this.limit = limit;
    this.slowMillis = slowMillis;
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
    permit.timer = Background.after(slowMillis, permit::slow);
    return permit;
  }

  /** Alternates, so that no caller starves, and a new call does not queue behind a whole backlog for a hung service. */
  private void admit() {
    while (counted < limit && !waiting.isEmpty()) {
      Permit next = oldestIsNext ? waiting.removeFirst() : waiting.removeLast();
      oldestIsNext = !oldestIsNext;
      next.state = State.SUBMITTING;
      counted++;
      next.admitted.release();
    }
  }

  /** One call's share of the limit. */
  final class Permit {
    /** A wait on a monitor would pin a virtual thread to its carrier. */
    private final Semaphore admitted = new Semaphore(0);
    private State state = State.WAITING;
    /** Only the calling thread uses it. */
    private @Nullable Future<?> timer;

    private Permit() {}

    private void slow() {
      synchronized (ReserveFirstLimit.this) {
        if (state == State.SUBMITTING) {
          moveTo(State.SLOW);
        }
      }
    }

    /** Reports that the submission has its response. */
    void reserved() {
      stopTimer();
      moveTo(State.RESERVED);
    }

    /** Reports that the call has its connection, or has failed. It may be repeated. */
    void close() {
      stopTimer();
      moveTo(State.CLOSED);
    }

    private void stopTimer() {
      if (timer != null) {
        timer.cancel(false);
      }
    }

    private void moveTo(State next) {
      synchronized (ReserveFirstLimit.this) {
        if (state == State.WAITING) {
          waiting.remove(this);
        }
        counted += next.weight() - state.weight();
        state = next;
        admit();
      }
    }
  }
}
