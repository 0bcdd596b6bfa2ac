package io.github.assenttx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the bound on calls that reserve first, without a coordinator. */
@Timeout(120)
class ReserveFirstLimitTest {
  private static final long SLOW = ReserveFirstLimit.SLOW_MILLIS;

  private final AtomicLong clock = new AtomicLong();

  private static ReserveFirstLimit.Permit await(ReserveFirstLimit limit) {
    return limit.acquire(Deadline.after(Duration.ofMinutes(10)));
  }

  private static void assertFull(ReserveFirstLimit limit) {
    assertNull(limit.acquire(Deadline.after(Duration.ofMillis(20))));
  }

  @Test
  void permitsGoAlternatelyToTheNewestAndTheOldestCaller() throws InterruptedException {
    assertEquals(List.of(5, 1, 4, 2, 3), orderOfFiveCallers(List.of()));
  }

  @Test
  void lateCallersGetPermitsLastAndNewestFirst() throws InterruptedException {
    assertEquals(List.of(4, 2, 5, 3, 1), orderOfFiveCallers(List.of(1, 3, 5)));
  }

  private List<Integer> orderOfFiveCallers(List<Integer> late) throws InterruptedException {
    ReserveFirstLimit limit = new ReserveFirstLimit(1, clock::get);
    ReserveFirstLimit.Permit first = await(limit);
    List<Integer> order = new CopyOnWriteArrayList<>();
    List<Thread> callers = new ArrayList<>();
    for (int number : List.of(1, 2, 3, 4, 5)) {
      Thread caller = new Thread(() -> {
        ReserveFirstLimit.Permit permit =
            late.contains(number) ? limit.acquire(Deadline.after(Duration.ZERO), Deadline.after(Duration.ofMinutes(10))) : await(limit);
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
    return order;
  }

  @Test
  void stuckSubmissionStopsCountingUntilItHasItsMark() {
    ReserveFirstLimit limit = new ReserveFirstLimit(1, clock::get);
    ReserveFirstLimit.Permit slow = await(limit);
    clock.addAndGet(SLOW);
    ReserveFirstLimit.Permit next = await(limit);
    next.reserved();
    slow.reserved(); // which exceeds the limit
    next.close();
    assertFull(limit);
    slow.close();
    await(limit).close();
  }

  /** Lets the time pass without a response to the submissions, and admits as many further calls as expected. */
  private void pass(long millis, ReserveFirstLimit limit, List<ReserveFirstLimit.Permit> submissions, int admitted) {
    synchronized (limit) { // or a timer could change the order of the tests
      clock.addAndGet(millis);
      submissions.forEach(ReserveFirstLimit.Permit::freeIfStuck);
    }
    for (int i = 0; i < admitted; i++) {
      submissions.add(await(limit));
    }
    assertFull(limit);
  }

  @Test
  void stalledServiceGetsOnlyProbesUntilACallOvertakes() {
    ReserveFirstLimit limit = new ReserveFirstLimit(4, clock::get);
    List<ReserveFirstLimit.Permit> submissions = new ArrayList<>();
    ReserveFirstLimit.Permit earlier = await(limit); // is no evidence that calls get through later
    earlier.reserved();
    earlier.close();
    pass(0, limit, submissions, 4);
    for (int admitted : List.of(1, 1, 1)) {
      pass(SLOW, limit, submissions, admitted);
    }
    ReserveFirstLimit.Permit quick = submissions.get(submissions.size() - 1);
    quick.reserved();
    quick.close();
    pass(0, limit, submissions, 1);
    pass(SLOW, limit, submissions, 1); // the service may just be recovering
    pass(SLOW, limit, submissions, 2); // the remaining calls that were overtaken
    submissions.forEach(ReserveFirstLimit.Permit::close);
  }

  @Test
  void slowPoolLowersTheLimitUntilItRecovers() {
    ReserveFirstLimit limit = new ReserveFirstLimit(8, clock::get);
    long each = 1000; // two calls fit into a quarter of the allowed time
    for (int admitted : List.of(8, 2, 4, 8, 8)) {
      List<ReserveFirstLimit.Permit> calls = new ArrayList<>();
      pass(0, limit, calls, admitted);
      calls.forEach(ReserveFirstLimit.Permit::reserved);
      for (ReserveFirstLimit.Permit call : calls) {
        clock.addAndGet(each);
        call.connected(Duration.ofSeconds(10));
      }
      each = 0;
    }
  }

  @Test
  void coordinatorThatIsSlowForAllCallsGetsOnlyProbes() {
    ReserveFirstLimit limit = new ReserveFirstLimit(4, clock::get);
    ReserveFirstLimit.Permit first = await(limit);
    clock.addAndGet(4 * SLOW);
    first.reserved();
    first.close();
    List<ReserveFirstLimit.Permit> submissions = new ArrayList<>();
    for (int admitted : List.of(4, 1, 1, 1)) {
      pass(SLOW, limit, submissions, admitted);
    }
    submissions.forEach(ReserveFirstLimit.Permit::close);
  }

  @Test
  void neitherAFailedWaitNorARepeatedCloseChangesTheLimit() {
    ReserveFirstLimit limit = new ReserveFirstLimit(1, clock::get);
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
