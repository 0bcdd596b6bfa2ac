package io.github.assenttx;

import java.time.Duration;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** Remembers that the coordinator is down, so that local commits need not hold their connections while they find out. */
final class Breaker {
  /** Longer than a failover or a quick restart. */
  static final Duration OUTAGE = Duration.ofSeconds(5);
  private static final Duration PROBE = Duration.ofSeconds(3);
  private static final Duration PROBE_INTERVAL = Duration.ofSeconds(1);

  /** When the earliest failed attempt began that no sign of life has followed. */
  private @Nullable Long silentSinceNanos;
  private long failedNanos;
  private long respondedNanos = System.nanoTime();
  private long nextProbeNanos = System.nanoTime();
  private boolean down;
  private boolean probing;

  /** Starts a call. During an outage, one call at a time is the probe, and tries each of the nodes once. */
  synchronized Permit enter(int nodes) {
    boolean probe = down && !probing && System.nanoTime() - nextProbeNanos >= 0;
    probing |= probe;
    return new Permit(probe, nodes);
  }

  static RejectedException rejection(String last) {
    return new RejectedException("NOT_READY", "the coordinator has not responded for 5 s; last: " + last,
        Map.of("cause", "coordinator_down", "hint", "retry later; this call has committed nothing"));
  }

  /** Returns how much longer the coordinator may stay silent. Short calls add up, unless a long pause separates them. */
  private long patienceMillis() {
    if (down) {
      return 0;
    }
    long now = System.nanoTime();
    if (now - failedNanos > OUTAGE.toNanos()) {
      silentSinceNanos = null;
    }
    long since = silentSinceNanos == null ? now : silentSinceNanos;
    long millis = TimeUnit.NANOSECONDS.toMillis(since + OUTAGE.toNanos() - now);
    down = millis <= 0;
    return millis;
  }

  /** The attempts of one call. */
  final class Permit implements AutoCloseable {
    private final Deadline probeDeadline = Deadline.after(PROBE);
    private boolean probe;
    private int attemptsLeft;
    private long beganNanos;

    private Permit(boolean probe, int nodes) {
      this.probe = probe;
      this.attemptsLeft = nodes;
    }

    /** Returns whether the next attempt must follow without a backoff. */
    boolean isProbe() {
      return probe;
    }

    /** Returns how long the next attempt may take. If that is not positive, the call must give up. */
    long admit() {
      synchronized (Breaker.this) {
        beganNanos = System.nanoTime();
        if (!down) {
          close();
        }
        if (!probe) {
          return patienceMillis();
        }
        return attemptsLeft-- > 0 ? probeDeadline.millisLeft() : 0;
      }
    }

    /** Reports an attempt's end. Any status below 500 is a sign of life. */
    void report(boolean alive) {
      synchronized (Breaker.this) {
        if (alive) {
          respondedNanos = System.nanoTime();
          silentSinceNanos = null;
          down = false;
          close();
        } else if (!Thread.currentThread().isInterrupted()) { // a healthy node may have been holding a canceled request
          failedNanos = System.nanoTime();
          if (silentSinceNanos == null) {
            silentSinceNanos = beganNanos - respondedNanos > 0 ? beganNanos : respondedNanos;
          }
        }
      }
    }

    @Override
    public void close() {
      synchronized (Breaker.this) {
        if (probe) {
          probe = false;
          probing = false;
          nextProbeNanos = System.nanoTime() + PROBE_INTERVAL.toNanos();
        }
      }
    }
  }
}
