package io.github.assenttx;

import java.util.OptionalLong;
import java.util.concurrent.ThreadLocalRandom;

/** Paces and bounds the retries of one request that is rejected with OVERLOADED. The rule is in docs/reference/errors.md. */
final class OverloadRetries {
  private static final long MIN_BACKOFF_MILLIS = 100;
  private static final long MAX_BACKOFF_MILLIS = 5000;
  /** The total backoff after which a step is given up, because its transaction holds locks. */
  private static final long MAX_STEP_BACKOFF_MILLIS = 2000;
  /** The least time that a retry needs. One that the deadline cuts off has an unknown outcome. */
  private static final long MARGIN_MILLIS = 100;

  private final RetryBudget budget;
  private final NewWork work;
  private long backoffMillis;
  private long waitedMillis;

  OverloadRetries(RetryBudget budget, NewWork work) {
    this.budget = budget;
    this.work = work;
  }

  /**
   * Returns the milliseconds until the next attempt, or nothing to give up. A request that may have been accepted is not given up,
   * because only a retry can reveal its outcome. That does not apply to one that fails fast.
   */
  OptionalLong next(Deadline deadline, RejectedException rejection, long retryAfterMillis, boolean maybeAccepted) {
    String service = rejection.metadata().getOrDefault("service", "");
    // A step that is rejected without a service is exempt: it may only be waiting for its transaction's other steps.
    if (!rejection.reason().equals("OVERLOADED") || work == NewWork.NONE || work == NewWork.STEP && service.isEmpty()) {
      return OptionalLong.of(retryAfterMillis);
    }
    long doubled = Math.min(2 * backoffMillis, MAX_BACKOFF_MILLIS);
    backoffMillis = Math.max(Math.max(retryAfterMillis, MIN_BACKOFF_MILLIS), doubled);
    long delay = backoffMillis + ThreadLocalRandom.current().nextLong(backoffMillis / 2);
    boolean failsFast = work == NewWork.FAILING_FAST;
    if (failsFast && ("service_down".equals(rejection.metadata().get("cause")) || waitedMillis + delay > MAX_STEP_BACKOFF_MILLIS)) {
      return OptionalLong.empty();
    }
    if (maybeAccepted && !failsFast) {
      return OptionalLong.of(delay);
    }
    boolean tooLate = deadline.millisLeft() < delay + MARGIN_MILLIS;
    boolean heldTooLong = work == NewWork.STEP && waitedMillis >= MAX_STEP_BACKOFF_MILLIS;
    if (tooLate || heldTooLong || !budget.spend(service)) {
      return OptionalLong.empty();
    }
    waitedMillis += delay;
    return OptionalLong.of(delay);
  }
}
