package io.github.assenttx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the bound on calls that reserve first, without a coordinator. */
@Timeout(120)
class ReserveFirstLimitTest {
  private static final long NEVER_SLOW = Duration.ofHours(1).toMillis();

  private static ReserveFirstLimit.Permit await(ReserveFirstLimit limit) {
    return limit.acquire(Deadline.after(Duration.ofMinutes(10)));
  }

  private static void assertFull(ReserveFirstLimit limit) {
    assertNull(limit.acquire(Deadline.after(Duration.ofMillis(20))));
  }

  @Test
  void permitsGoAlternatelyToTheNewestAndTheOldestCaller() throws InterruptedException {
    ReserveFirstLimit limit = new ReserveFirstLimit(1, NEVER_SLOW);
    ReserveFirstLimit.Permit first = await(limit);
    List<Integer> order = new CopyOnWriteArrayList<>();
    List<Thread> callers = new ArrayList<>();
    for (int number : List.of(1, 2, 3, 4, 5)) {
      Thread caller = new Thread(() -> {
        ReserveFirstLimit.Permit permit = await(limit);
        order.add(number);
        permit.close();
      });
      caller.start();
      while (caller.getState() != Thread.State.TIMED_WAITING) {
        Thread.yield();
      }
      callers.add(caller);
    }
    first.close();
    for (Thread caller : callers) {
      caller.join();
    }
    assertEquals(List.of(5, 1, 4, 2, 3), order);
  }

  @Test
  void slowSubmissionStopsCountingUntilItHasItsResponse() {
    ReserveFirstLimit limit = new ReserveFirstLimit(1, 1);
    ReserveFirstLimit.Permit slow = await(limit);
    ReserveFirstLimit.Permit next = await(limit);
    next.reserved();
    slow.reserved(); // which exceeds the limit
    next.close();
    assertFull(limit);
    slow.close();
    assertNotNull(await(limit));
  }

  @Test
  void neitherAFailedWaitNorARepeatedCloseChangesTheLimit() {
    ReserveFirstLimit limit = new ReserveFirstLimit(1, NEVER_SLOW);
    Thread.currentThread().interrupt();
    assertNull(await(limit));
    assertTrue(Thread.interrupted());
    ReserveFirstLimit.Permit permit = await(limit);
    assertFull(limit);
    permit.close();
    permit.close();
    permit = await(limit);
    assertFull(limit);
    permit.close();
  }
}
