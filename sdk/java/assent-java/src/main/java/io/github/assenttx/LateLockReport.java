package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.util.concurrent.atomic.AtomicBoolean;

/** Logs a client's first late lock; see {@link Snapshot}. */
final class LateLockReport {
  private final AtomicBoolean hasWarned = new AtomicBoolean();

  void warn(String service, String key) {
    if (!hasWarned.getAndSet(true)) {
      Assent.LOG.log(Level.WARNING, "LATE_LOCK: an own branch locked a key after it had taken its snapshot, so it may read stale data: "
          + "name the key in the branch's locks, or use the isolation level READ COMMITTED (service " + service + ", key " + key + ")");
    }
  }
}
