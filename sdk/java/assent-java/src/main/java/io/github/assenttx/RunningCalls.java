package io.github.assenttx;

import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;

/** The external calls whose responses are still to be sent. No record would repeat such a response, so a shutdown waits for it. */
final class RunningCalls {
  private final Set<Running> calls = ConcurrentHashMap.newKeySet();

  final class Running implements AutoCloseable {
    private final Semaphore ended = new Semaphore(0);
    private final Deadline deadline;

    private Running(Duration timeout) {
      deadline = Deadline.after(timeout);
    }

    @Override
    public void close() {
      calls.remove(this);
      ended.release(Integer.MAX_VALUE); // for any number of waiters
    }
  }

  Running begin(Duration timeout) {
    Running call = new Running(timeout);
    calls.add(call);
    return call;
  }

  int count() {
    return calls.size();
  }

  /** Waits until each call that is running now has ended or timed out. A service's last instance may keep getting new ones. */
  void await() {
    List.copyOf(calls).forEach(call -> call.deadline.acquire(call.ended));
  }

  /** Returns the time until all running calls have timed out. */
  long millisLeft() {
    return calls.stream().mapToLong(call -> call.deadline.millisLeft()).max().orElse(0);
  }
}
