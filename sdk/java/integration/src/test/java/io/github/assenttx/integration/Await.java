package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Instant;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.function.Executable;

/** Waits for work that happens in the background. */
final class Await {
  private Await() {}

  static <T> void equal(T expected, Callable<T> actual) throws Exception {
    Instant deadline = Instant.now().plusSeconds(60);
    T latest = actual.call();
    while (!expected.equals(latest) && Instant.now().isBefore(deadline)) {
      Thread.sleep(50);
      latest = actual.call();
    }
    assertEquals(expected, latest);
  }

  /** Asserts that the code fails with the type, and a message that contains the text. */
  static <T extends Throwable> T failure(Class<T> type, String text, Executable code) {
    T failure = assertThrows(type, code);
    assertTrue(failure.getMessage().contains(text), failure::toString);
    return failure;
  }
}
