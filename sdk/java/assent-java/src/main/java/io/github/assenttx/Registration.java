package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Future;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** Keeps an instance of a service registered. Close it before the server stops. */
public final class Registration implements AutoCloseable {
  private static final Duration TIMEOUT = Duration.ofSeconds(10);
  private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(3);
  private static final long RETRY_MILLIS = 1000;
  private static final long RENEW_MILLIS = 30_000;
  private static final Pattern DURATION_PART = Pattern.compile("([0-9]+(?:\\.[0-9]+)?)(ms|s|m|h)");

  private final Session session;
  private final String path;
  private final String instancePath;
  private final Json body;
  private final RunningCalls running;
  private volatile boolean registered;
  private volatile boolean closed;
  private volatile @Nullable Future<?> next;

  private Registration(Session session, String service, String instance, Map<String, Object> body, @Nullable String zone,
      RunningCalls running) {
    this.session = session;
    this.running = running;
    this.path = "/v1/services/" + service;
    this.instancePath = path + "/instances/" + instance;
    Map<String, Object> all = new TreeMap<>(body);
    all.put("own_watermark", true);
    if (zone != null) {
      all.put("zone", zone);
    }
    this.body = Json.of(all);
  }

  static Registration start(Session session, String service, String instance, Map<String, Object> body, @Nullable String zone,
      RunningCalls running) {
    Registration registration = new Registration(session, service, instance, body, zone, running);
    registration.refresh(true);
    return registration;
  }

  /** Returns whether the latest registration or renewal has succeeded. */
  public boolean isRegistered() {
    return registered;
  }

  synchronized void refresh(boolean first) {
    if (closed) {
      return;
    }
    long delay = RENEW_MILLIS;
    try {
      if (registered) {
        delay = millis(send("POST", instancePath + ":renew", Json.object(), TIMEOUT).get("renew_after").string());
      } else {
        send("PUT", path, body, TIMEOUT);
        registered = true;
      }
    } catch (NoResponseException | AssentException e) {
      if (first && e instanceof RejectedException rejection && rejection.reason().equals("IDENTITY_MISMATCH")) {
        throw new RejectedException(rejection, "if a migration dropped Assent's tables, see " + Sql.RECOVERY_GUIDE);
      }
      if (first && e instanceof AssentException rejection) {
        throw rejection;
      }
      Assent.LOG.log(Level.WARNING, "cannot register " + instancePath + ", and will retry: " + e.getMessage());
      delay = registered || e instanceof NoResponseException ? RETRY_MILLIS : RENEW_MILLIS;
      registered = false;
    }
    next = Background.after(delay, () -> refresh(false));
  }

  private Json send(String method, String route, @Nullable Json content, Duration timeout) throws NoResponseException {
    return session.call(method, route, content, Deadline.after(timeout), Json::isObject);
  }

  private static long millis(String duration) {
    double total = DURATION_PART.matcher(duration).results().mapToDouble(p -> Double.parseDouble(p.group(1)) * switch (p.group(2)) {
      case "ms" -> 1;
      case "s" -> 1000;
      case "m" -> 60_000;
      default -> 3_600_000;
    }).sum();
    return total < 1 ? RENEW_MILLIS : (long) total;
  }

  /** Removes the instance, unless it is the service's last. It then waits for the running external calls, up to their timeouts. */
  @Override
  public synchronized void close() {
    if (closed) {
      return;
    }
    closed = true;
    registered = false;
    Future<?> pending = next;
    if (pending != null) {
      pending.cancel(false);
    }
    try {
      send("DELETE", instancePath, null, CLOSE_TIMEOUT);
    } catch (NoResponseException | AssentException e) {
      Assent.LOG.log(Level.DEBUG, () -> instancePath + " stays registered: " + e.getMessage());
    }
    running.await();
  }
}
