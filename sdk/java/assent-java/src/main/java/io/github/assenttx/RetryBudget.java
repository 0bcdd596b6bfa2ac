package io.github.assenttx;

import java.util.HashMap;
import java.util.Map;

/**
 * A token bucket for each overloaded service. The empty name stands for the coordinator. All buckets fill at the same rate, so each is
 * stored as the total income at which it is full again.
 */
final class RetryBudget {
  private static final double MAX_TOKENS = 100;
  private static final double TOKENS_PER_SECOND = 2;
  private static final double TOKENS_PER_ACCEPTED = 0.1;

  private final long createdNanos = System.nanoTime();
  private final Map<String, Double> fullAt = new HashMap<>();
  private long accepted;

  /** Records that the coordinator has accepted new work. */
  synchronized void earn() {
    accepted++;
  }

  /** Takes a token for one retry, and returns whether there was one. */
  synchronized boolean spend(String service) {
    double seconds = (System.nanoTime() - createdNanos) / 1e9;
    double income = seconds * TOKENS_PER_SECOND + accepted * TOKENS_PER_ACCEPTED;
    double next = Math.max(fullAt.getOrDefault(service, income), income) + 1;
    if (next > income + MAX_TOKENS) {
      return false;
    }
    fullAt.values().removeIf(at -> at <= income);
    fullAt.put(service, next);
    return true;
  }
}
