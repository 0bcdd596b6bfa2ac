package io.github.assenttx;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpTimeoutException;
import java.time.Duration;
import java.util.Collections;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** The requests of one transaction, which all go to one cluster. Every request is idempotent, and is retried until it has a response. */
final class Session {
  private static final long HOLD_MILLIS = 2000;
  private static final long FIRST_WAIT_MILLIS = 3000;
  private static final long MAX_WAIT_MILLIS = 24_000;
  private static final long FIRST_BACKOFF_MILLIS = 10;
  private static final long MAX_BACKOFF_MILLIS = 1000;
  private static final long UNREADY_BACKOFF_MILLIS = 250;
  /** The least time that another wait for an idempotency key needs. */
  private static final long KEY_MARGIN_MILLIS = 1000;
  private static final Duration DETACHED_TIMEOUT = Duration.ofSeconds(10);
  private static final long DETACHED_WAIT_MILLIS = 250;

  /** Reasons that follow from the transaction's id or record, and so apply to earlier attempts too. */
  private static final Set<String> FINAL = Set.of(
      "INVALID_ID", "ID_CONFLICT", "ALREADY_COMMITTED", "ONE_PHASE_PENDING", "NOT_INTERACTIVE", "STEP_CONFLICT", "COMMIT_ASKED",
      "IDEMPOTENCY_KEY_HAZARD");
  /** Reasons with a 5xx status that prove that the attempt had no effect. */
  private static final Set<String> TURNED_AWAY = Set.of(
      "OVERLOADED", "NOT_READY", "NOT_LEADER", "UPGRADE_PENDING", "HISTORY_INCOMPLETE", "CLUSTER_HELD");

  private final Nodes nodes;
  private final @Nullable Supplier<String> token;
  private final Map<String, String> trace;
  private volatile @Nullable String cluster;

  Session(Nodes nodes, @Nullable Supplier<String> token, Map<String, String> trace, @Nullable String cluster) {
    this.nodes = nodes;
    this.token = token;
    this.trace = trace;
    this.cluster = cluster;
  }

  Map<String, String> trace() {
    return trace;
  }

  /** Posts to a route of a transaction, and returns the transaction. */
  Json post(String id, String route, Json body, Deadline deadline) throws NoResponseException {
    return call("POST", "/v1/transactions/" + id + route, body, deadline, view -> describes(view, id));
  }

  /**
   * Ends a transaction whose caller has given up, so that it does not keep its idempotency key. The request runs in the background.
   * The caller waits briefly, even if it is interrupted, because its process may be about to exit.
   */
  void postDetached(String id, String route, Json body) {
    CompletableFuture.runAsync(() -> {
      try {
        post(id, route, body, Deadline.after(DETACHED_TIMEOUT));
      } catch (NoResponseException | RuntimeException e) {
        Assent.LOG.log(Level.DEBUG, () -> "transaction " + id + " is left to time out: " + e.getMessage());
      }
    }, Background.WORKERS).completeOnTimeout(null, DETACHED_WAIT_MILLIS, TimeUnit.MILLISECONDS).join();
  }

  Transaction get(String id, Deadline deadline) throws NoResponseException {
    return Transaction.of(view(id, deadline));
  }

  /** Like {@link #get}, with the members that {@link Transaction} leaves out. */
  Json view(String id, Deadline deadline) throws NoResponseException {
    return call("GET", "/v1/transactions/" + id, null, deadline, view -> describes(view, id));
  }

  /** Posts a commit until the transaction is decided. */
  Json decide(String id, String path, Json body, Deadline deadline) throws NoResponseException {
    return call("POST", path, body, deadline, view -> describes(view, id) && Transaction.isDecided(view));
  }

  static boolean describes(Json view, String id) {
    return view.get("id").string().equals(id);
  }

  /**
   * Sends a request until its response is a 200 that {@code wanted} accepts.
   *
   * @throws AssentException if no attempt has had or will have any effect
   */
  Json call(String method, String path, @Nullable Json body, Deadline deadline, Predicate<Json> wanted) throws NoResponseException {
    return call(NewWork.NONE, method, path, body, deadline, wanted);
  }

  /** Sends a request that may add work, which is given up under overload. */
  Json call(NewWork work, String method, String path, @Nullable Json body, Deadline deadline, Predicate<Json> wanted)
      throws NoResponseException {
    return retry(work, new Attempts(work, null, method, path, body, wanted), deadline);
  }

  /** Sends a submission. If a node does not know a field of one body, the attempts continue with the next body. */
  Json submit(NewWork work, List<Json> bodies, Deadline deadline, Predicate<Json> wanted) throws NoResponseException {
    try (Breaker.Passage passage = enter(work)) {
      Attempts attempts = new Attempts(work, passage, "POST", "/v1/transactions", bodies.get(0), wanted);
      attempts.fallbacks = bodies.listIterator(1);
      return retry(work, attempts, deadline);
    }
  }

  /** Sends an order request until the mark may run, or the transaction is decided. It fails fast like a submission, but adds no work. */
  Json order(String id, boolean failFast, Deadline deadline) throws NoResponseException {
    NewWork rule = failFast ? NewWork.FAILING_FAST : NewWork.NONE;
    Predicate<Json> wanted = view -> describes(view, id) && (view.get("awaits_local_commit").isTrue() || Transaction.isDecided(view));
    try (Breaker.Passage passage = enter(rule)) {
      return retry(NewWork.NONE, new Attempts(rule, passage, "POST", "/v1/transactions/" + id + "/order", Json.object(), wanted), deadline);
    }
  }

  private Breaker.@Nullable Passage enter(NewWork work) {
    return work == NewWork.FAILING_FAST ? nodes.breaker().enter(nodes.size()) : null;
  }

  /** Sends a request that has a fallback for older clusters, and so does not wait for their upgrade. */
  Json callOptional(String method, String path, Json body, Deadline deadline) throws NoResponseException {
    Attempts attempts = new Attempts(NewWork.NONE, null, method, path, body, Json::isObject);
    attempts.awaitsUpgrade = false;
    return retry(NewWork.NONE, attempts, deadline);
  }

  private Json retry(NewWork work, Attempts attempts, Deadline deadline) throws NoResponseException {
    long backoff = FIRST_BACKOFF_MILLIS;
    for (int n = 1; !deadline.hasPassed(); n++) {
      Deadline held = Deadline.after(Duration.ofMillis(MAX_BACKOFF_MILLIS));
      Json response = attempts.next(deadline);
      if (response != null) {
        if (work != NewWork.NONE) {
          nodes.retryBudget().earn();
        }
        return response;
      }
      if (held.hasPassed()) { // the attempt was a wait, for example for a lock
        backoff = FIRST_BACKOFF_MILLIS;
      }
      if (!attempts.fellBack && (attempts.passage == null || !attempts.passage.isProbe())) {
        deadline.sleep(Math.max(attempts.retryAfterMillis, ThreadLocalRandom.current().nextLong(backoff / 2, backoff + 1)));
      }
      if (n % nodes.size() == 0) {
        backoff = Math.min(2 * backoff, MAX_BACKOFF_MILLIS);
      }
    }
    String end = Thread.currentThread().isInterrupted() ? "the thread was interrupted" : "the deadline has passed";
    throw new NoResponseException(end + "; last: " + attempts.last, attempts.maybeAccepted);
  }

  /** What the attempts of one request have shown so far. */
  private final class Attempts {
    private final Breaker.@Nullable Passage passage;
    private final String method;
    private final String path;
    private final Predicate<Json> wanted;
    private final OverloadRetries overload;
    private @Nullable Json body;
    private Iterator<Json> fallbacks = Collections.emptyIterator();
    /** Whether the latest attempt has replaced the body, so that the next one needs no backoff. */
    private boolean fellBack;
    private boolean awaitsUpgrade = true;
    private boolean maybeAccepted;
    private long waitMillis = FIRST_WAIT_MILLIS;
    private long retryAfterMillis;
    private String last = "no attempt";

    Attempts(NewWork work, Breaker.@Nullable Passage passage, String method, String path, @Nullable Json body, Predicate<Json> wanted) {
      this.passage = passage;
      this.method = method;
      this.path = path;
      this.body = body;
      this.wanted = wanted;
      this.overload = new OverloadRetries(nodes.retryBudget(), work);
    }

    /** Makes an attempt, and returns null if another is needed. */
    @Nullable Json next(Deadline deadline) throws NoResponseException {
      long allowed = passage == null ? waitMillis : Math.min(waitMillis, passage.admit());
      if (allowed <= 0) {
        throw giveUp(Breaker.rejection(last));
      }
      URI url = nodes.current();
      long wait = Math.max(1, Math.min(allowed, deadline.millisLeft()));
      boolean alive = false;
      boolean sent = false;
      retryAfterMillis = 0;
      fellBack = false;
      try {
        String expected = cluster;
        if (expected == null) {
          expected = nodes.cluster(wait);
          cluster = expected;
          url = nodes.current(); // discovery may have skipped a silent endpoint
        }
        if (!nodes.belongs(url, expected, wait)) {
          skipForeign(url, expected);
          return null;
        }
        sent = true;
        HttpResponse<byte[]> response = nodes.send(request(url, expected, wait), wait);
        alive = response.statusCode() < 500;
        return read(url, expected, response, deadline);
      } catch (IOException e) {
        maybeAccepted |= sent && !(e instanceof ConnectException || e instanceof HttpConnectTimeoutException);
        if (e instanceof HttpTimeoutException) {
          waitMillis = Math.min(2 * waitMillis, MAX_WAIT_MILLIS);
        }
        last = url + ": " + e;
        if (e instanceof HttpTimeoutException && wait < FIRST_WAIT_MILLIS) {
          nodes.forget(url);
          nodes.suspect(url);
        } else {
          nodes.failed(url);
        }
      } catch (InterruptedException e) {
        maybeAccepted |= sent;
        nodes.suspect(url);
        Thread.currentThread().interrupt(); // which ends the deadline
      } finally {
        if (passage != null) {
          passage.report(alive);
        }
      }
      return null;
    }

    /** Throws the rejection, or returns it in an exception that says that an attempt may have been accepted. */
    private NoResponseException giveUp(RejectedException rejection) {
      if (!maybeAccepted) {
        throw rejection;
      }
      return new NoResponseException(rejection);
    }

    private void skipForeign(URI url, String expected) throws NoResponseException {
      last = url + " does not belong to cluster " + expected;
      nodes.skip(url);
      if (nodes.allForeign(expected)) {
        if (maybeAccepted) {
          throw new NoResponseException(last);
        }
        throw new RejectedException("WRONG_CLUSTER", last, Map.of());
      }
    }

    private HttpRequest.Builder request(URI url, String expected, long wait) {
      HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(url + path))
          .header(Nodes.CLUSTER_HEADER, expected)
          .header("Assent-Timeout", Math.max(10, Math.min(HOLD_MILLIS, wait * 9 / 10)) + "ms");
      trace.forEach(request::header);
      if (token != null) {
        request.header("Authorization", "Bearer " + token.get());
      }
      return body == null ? request.method(method, HttpRequest.BodyPublishers.noBody())
          : request.header("Content-Type", "application/json").method(method, HttpRequest.BodyPublishers.ofString(body.toString()));
    }

    private @Nullable Json read(URI url, String expected, HttpResponse<byte[]> response, Deadline deadline) throws NoResponseException {
      int status = response.statusCode();
      boolean ours = response.headers().firstValue(Nodes.CLUSTER_HEADER).orElse("").equals(expected);
      Json json = parse(response.body());
      if (status == 200) {
        if (ours && wanted.test(json)) {
          return json;
        }
        maybeAccepted = true;
        last = ours ? "the transaction is " + json.get("state") : url + ": the response is not from the coordinator";
        if (!ours) {
          nodes.failed(url);
        }
        return null;
      }

      Json info = json.get("details").elements().stream()
          .filter(d -> d.get("domain").string().equals("assent")).findAny().orElse(Json.NULL);
      String reason = info.get("reason").string();
      String message = json.get("message").string();
      last = reason.isEmpty() ? url + ": status " + status + ", not from the coordinator" : reason + ": " + message;
      boolean harmless = !reason.isEmpty() && (status < 500 || TURNED_AWAY.contains(reason));
      maybeAccepted |= !harmless;
      if (reason.equals("WRONG_CLUSTER") || status >= 502 && status <= 504 && reason.isEmpty()) {
        nodes.failed(url);
      } else if (status == 504) {
        nodes.suspect(url);
      } else if (status == 502 || status == 503) {
        nodes.skip(url);
      }
      if (reason.equals("UNKNOWN_FIELD") && fallbacks.hasNext()) {
        body = fallbacks.next();
        fellBack = true;
        return null;
      }
      if (!awaitsUpgrade && reason.equals("UPGRADE_PENDING")) {
        throw new RejectedException(reason, message, info.get("metadata").strings());
      }
      long requestedMillis = requestedDelayMillis(response, json);
      String service = info.get("metadata").get("service").string();
      if (overload.applies(reason, service)) {
        retryAfterMillis = overload.next(deadline, service, info.get("metadata").get("cause").string(), requestedMillis, maybeAccepted)
            .orElseThrow(() -> giveUp(new RejectedException(reason, message, info.get("metadata").strings())));
        return null;
      }
      // An attempt that the deadline cuts off would turn this rejection into an unknown outcome.
      boolean awaitsKey = reason.equals("IDEMPOTENCY_KEY_IN_USE") && deadline.millisLeft() > requestedMillis + KEY_MARGIN_MILLIS;
      if (awaitsKey || status == 408 || status == 425 || status == 429 || reason.equals("STEP_PENDING") || reason.equals("WRONG_CLUSTER")
          || status >= 500 && !reason.equals("INTERNAL")) {
        // An election takes less than the second that a node asks for.
        retryAfterMillis = status >= 500 ? Math.min(requestedMillis, UNREADY_BACKOFF_MILLIS) : requestedMillis;
        return null;
      }
      if (harmless && (!maybeAccepted || method.equals("GET") || FINAL.contains(reason))) {
        throw new RejectedException(reason, message, info.get("metadata").strings());
      }
      throw new NoResponseException(harmless ? last + "; an earlier attempt may have been accepted" : last);
    }
  }

  /** The body of a 429 is more precise than the header, which has whole seconds. */
  private static long requestedDelayMillis(HttpResponse<byte[]> response, Json body) {
    for (Json detail : body.get("details").elements()) {
      String delay = detail.get("retryDelay").string();
      if (response.statusCode() == 429 && delay.matches("[0-9]{1,6}(\\.[0-9]{1,9})?s")) {
        return Duration.parse("PT" + delay).toMillis();
      }
    }
    return 1000 * response.headers().firstValue("Retry-After").filter(v -> v.matches("[0-9]{1,6}")).map(Long::valueOf).orElse(0L);
  }

  private static Json parse(byte[] body) {
    try {
      return Json.parse(body);
    } catch (IllegalArgumentException e) {
      return Json.NULL; // a gateway's page
    }
  }
}
