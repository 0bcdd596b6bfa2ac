package io.github.assenttx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;

/** Tests what counts as the silence of a coordinator. */
class BreakerTest {
  @Test
  void interruptedAttemptUsesUpNoPatience() {
    try (Breaker.Permit permit = new Breaker().enter(1)) {
      permit.admit();
      Thread.currentThread().interrupt();
      permit.report(false);
      assertTrue(Thread.interrupted());
      assertEquals(Breaker.OUTAGE.toMillis(), permit.admit());
    }
  }
}
