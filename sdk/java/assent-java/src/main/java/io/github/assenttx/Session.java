package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.URI;
import java.time.Duration;
import java.util.HashMap;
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
  private static final long FIRST_PATIENCE_MILLIS = 3000;
  private static final long MAX_PATIENCE_MILLIS = 24_000;
  private static final long FIRST_BACKOFF_MILLIS = 10;
  private static final long MAX_BACKOFF_MILLIS = 1000;
  private static final long UNREADY_BACKOFF_MILLIS = 250; // an election takes less than the second that a node asks for
  /** The least time that another wait for an idempotency key needs. */
  private static final long KEY_MARGIN_MILLIS = 1000;
  private static final String KEY_IN_USE = "IDEMPOTENCY_KEY_IN_USE";
  private static final Duration DETACHED_TIMEOUT = Duration.ofSeconds(10);
  private static final long DETACHED_WAIT_MILLIS = 250;

  /** Reasons that follow from the transaction's id or record, and so apply to earlier attempts too. */
  private static final Set<String> FINAL = Set.of(
      "INVALID_ID", "ID_CONFLICT", "ALREADY_COMMITTED", "ONE_PHASE_PENDING", "NOT_INTERACTIVE", "STEP_CONFLICT", "COMMIT_ASKED",
      "IDEMPOTENCY_KEY_HAZARD");
  /** Reasons with a 5xx status that prove that the responding node has accepted nothing. */
  private static final Set<String> UNACCEPTED = Set.of(
      "OVERLOADED", "NOT_READY", "NOT_LEADER", "UPGRADE_PENDING", "HISTORY_INCOMPLETE", "CLUSTER_HELD");
  /** Reasons from a node that could not look for other copies of the request. */
  private static final Set<String> LEADERLESS = Set.of("NOT_READY", "NOT_LEADER");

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
  Json decide(String id, @Nullable String wait, Deadline deadline) throws NoResponseException {
    return change(NewWork.NONE, "/v1/transactions/" + id + "/commit", Json.object("wait", wait), deadline,
        view -> describes(view, id) && Transaction.isDecided(view));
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
    return new Request(work, method, path, body, wanted).send(deadline);
  }

  /**
   * Posts a request whose effect can commit: a submission other than a local commit's, a step, or a commit request. A {@link #LEADERLESS}
   * rejection leaves its fate unknown, because a proxy may have repeated the request at that node after another node had accepted it.
   */
  Json change(NewWork work, String path, Json body, Deadline deadline, Predicate<Json> wanted) throws NoResponseException {
    Request request = new Request(work, "POST", path, body, wanted);
    request.canCommit = true;
    return request.send(deadline);
  }

  /** Sends an order request until the mark may run, or the transaction is decided. It fails fast like a submission, but adds no work. */
  Json order(String id, boolean failFast, Deadline deadline) throws NoResponseException {
    Request request = new Request(failFast ? NewWork.FAILING_FAST : NewWork.NONE, "POST", "/v1/transactions/" + id + "/order",
        Json.object(), view -> describes(view, id) && (view.get("awaits_local_commit").isTrue() || Transaction.isDecided(view)));
    request.addsWork = false;
    return request.send(deadline);
  }

  /** A request, and what its attempts have shown so far. It must be sent, which releases its permit. */
  private final class Request {
    private final Breaker.@Nullable Permit permit;
    private final String method;
    private final String path;
    private final @Nullable Json body;
    private final Predicate<Json> wanted;
    private final OverloadRetries overload;
    private boolean addsWork;
    private boolean canCommit;
    private boolean maybeAccepted;
    /** Unlike {@link #maybeAccepted}, it changes only what is reported, and does not lift the limits for overload. */
    private boolean maybeRepeated;
    private long patienceMillis = FIRST_PATIENCE_MILLIS;
    private String last = "no attempt";

    Request(NewWork work, String method, String path, @Nullable Json body, Predicate<Json> wanted) {
      this.permit = work == NewWork.FAILING_FAST ? nodes.breaker().enter(nodes.size()) : null;
      this.method = method;
      this.path = path;
      this.body = body;
      this.wanted = wanted;
      this.overload = new OverloadRetries(nodes.retryBudget(), work);
      this.addsWork = work != NewWork.NONE;
    }

    /** The request loop, whose table of kinds and next steps is in docs/reference/conformance.md. */
    Json send(Deadline deadline) throws NoResponseException {
      try (permit) {
        long backoff = FIRST_BACKOFF_MILLIS;
        for (int n = 1; !deadline.hasPassed(); n++) {
          Deadline held = Deadline.after(Duration.ofMillis(MAX_BACKOFF_MILLIS));
          Result result = attempt(deadline);
          last = result.message();
          deadline.follow(result.body());
          maybeAccepted |= result.kind() == Kind.UNCONFIRMED;
          maybeRepeated |= canCommit && LEADERLESS.contains(result.info().get("reason").string());
          if (result.kind() == Kind.SUCCESS) {
            if (addsWork) {
              nodes.retryBudget().earn();
            }
            return result.body();
          }
          backoff = held.hasPassed() ? FIRST_BACKOFF_MILLIS : backoff; // a long attempt was a wait, for example for a lock
          long delay = switch (result.kind()) {
            case BUSY -> pace(result, deadline);
            case BROKEN -> throw new NoResponseException(last);
            case REJECTED -> throw giveUp(result.rejection());
            case FINAL -> throw result.rejection();
            default -> result.delayMillis();
          };
          long jittered = ThreadLocalRandom.current().nextLong(backoff / 2, backoff + 1);
          deadline.sleep(permit != null && permit.isProbe() ? 0 : Math.max(delay, jittered));
          backoff = n % nodes.size() == 0 ? Math.min(2 * backoff, MAX_BACKOFF_MILLIS) : backoff;
        }
      }
      String end = Thread.currentThread().isInterrupted() ? "the thread was interrupted" : "the deadline has passed";
      throw new NoResponseException(end + "; last: " + last, maybeAccepted);
    }

    /** Returns the delay before the retry of a busy attempt, or gives up. */
    private long pace(Result result, Deadline deadline) throws NoResponseException {
      RejectedException rejection = result.rejection();
      // An attempt that the deadline cuts off would turn this rejection into an unknown outcome.
      boolean late = rejection.reason().equals(KEY_IN_USE) && deadline.millisLeft() <= result.delayMillis() + KEY_MARGIN_MILLIS;
      if (late && method.equals("GET")) {
        throw rejection;
      } else if (late) {
        throw giveUp(rejection);
      }
      return overload.next(deadline, rejection, result.delayMillis(), maybeAccepted).orElseThrow(() -> giveUp(rejection));
    }

    /** Throws the rejection, unless an attempt may have been accepted. */
    private NoResponseException giveUp(RejectedException rejection) {
      if (!maybeAccepted && !maybeRepeated) {
        throw rejection;
      }
      return new NoResponseException(rejection);
    }

    /** Sends the request to the current node, and classifies the result. A node that fails is left. */
    private Result attempt(Deadline deadline) throws NoResponseException {
      long allowed = permit == null ? patienceMillis : Math.min(patienceMillis, permit.admit());
      if (allowed <= 0) {
        throw giveUp(Breaker.rejection(last));
      }
      URI url = nodes.current();
      long wait = Math.max(1, Math.min(allowed, deadline.millisLeft()));
      boolean alive = false;
      boolean sent = false;
      try {
        String expected = cluster;
        if (expected == null) {
          expected = nodes.cluster(wait);
          cluster = expected;
          url = nodes.current(); // discovery has chosen an endpoint
        }
        if (!nodes.belongs(url, expected, wait)) {
          nodes.skip(url);
          String message = url + " does not belong to cluster " + expected;
          if (nodes.allForeign(expected)) {
            throw giveUp(new RejectedException("WRONG_CLUSTER", message, Map.of()));
          }
          return new Result(Kind.UNSENT, message);
        }
        sent = true;
        Transport.Response response = nodes.send(request(url, expected, wait), wait);
        alive = response.status() < 500;
        return classify(url, expected, response);
      } catch (IOException e) {
        boolean timedOut = e instanceof Transport.Failure failure && failure.timedOut;
        if (timedOut) {
          patienceMillis = Math.min(2 * patienceMillis, MAX_PATIENCE_MILLIS);
        }
        if (timedOut && wait < FIRST_PATIENCE_MILLIS) {
          nodes.forget(url);
          nodes.suspect(url);
        } else {
          nodes.failed(url);
        }
        sent &= e instanceof Transport.Failure failure && failure.maybeSent;
        return new Result(sent ? Kind.UNCONFIRMED : Kind.UNSENT, url + ": " + e);
      } catch (InterruptedException e) {
        nodes.suspect(url);
        Thread.currentThread().interrupt(); // which ends the deadline
        return new Result(sent ? Kind.UNCONFIRMED : Kind.UNSENT, last);
      } finally {
        if (permit != null) {
          permit.report(alive);
        }
      }
    }

    private Transport.Request request(URI url, String expected, long wait) {
      Map<String, String> headers = new HashMap<>(trace);
      headers.put(Nodes.CLUSTER_HEADER, expected);
      headers.put("Assent-Timeout", Math.max(10, Math.min(HOLD_MILLIS, wait * 9 / 10)) + "ms");
      if (token != null) {
        headers.put("Authorization", "Bearer " + token.get());
      }
      if (body != null) {
        headers.put("Content-Type", "application/json");
      }
      return new Transport.Request(method, URI.create(url + path), headers, body == null ? null : body.toString().getBytes(UTF_8));
    }

    private Result classify(URI url, String expected, Transport.Response response) {
      int status = response.status();
      Json json = parse(response.body());
      if (status == 200 && !response.header(Nodes.CLUSTER_HEADER).equals(expected)) {
        nodes.failed(url);
        return new Result(Kind.UNCONFIRMED, url + ": the response is not from the coordinator");
      } else if (status == 200) {
        return wanted.test(json) ? new Result(Kind.SUCCESS, "", json, Json.NULL, 0)
            : new Result(Kind.UNCONFIRMED, "the transaction is " + json.get("state"), json, Json.NULL, 0);
      }
      Json info = json.get("details").elements().stream()
          .filter(d -> d.get("domain").string().equals("assent")).findAny().orElse(Json.NULL);
      String reason = info.get("reason").string();
      if (reason.equals("WRONG_CLUSTER") || status >= 502 && status <= 504 && reason.isEmpty()) {
        nodes.failed(url);
      } else if (status == 504) {
        nodes.suspect(url);
      } else if (status == 502 || status == 503) {
        nodes.skip(url);
      }
      String message = reason.isEmpty() ? url + ": status " + status + ", not from the coordinator"
          : reason + ": " + json.get("message").string();
      long delay = Math.min(requestedDelayMillis(response, json), status >= 500 ? UNREADY_BACKOFF_MILLIS : Long.MAX_VALUE);
      return new Result(kindOf(method, status, reason), message, json, info, delay);
    }
  }

  private enum Kind { SUCCESS, UNSENT, BUSY, UNCONFIRMED, BROKEN, REJECTED, FINAL }

  /** The result of one attempt. {@code info} is the ErrorInfo of a rejection. */
  private record Result(Kind kind, String message, Json body, Json info, long delayMillis) {
    Result(Kind kind, String message) {
      this(kind, message, Json.NULL, Json.NULL, 0);
    }

    RejectedException rejection() {
      return new RejectedException(info.get("reason").string(), body.get("message").string(), info.get("metadata").strings());
    }
  }

  private static Kind kindOf(String method, int status, String reason) {
    boolean waits = status == 408 || status == 425 || status == 429
        || reason.equals("STEP_PENDING") || reason.equals(KEY_IN_USE) || reason.equals("WRONG_CLUSTER");
    boolean temporary = waits || status >= 500 && !reason.equals("INTERNAL");
    if (reason.isEmpty() || status >= 500 && !UNACCEPTED.contains(reason)) {
      return temporary ? Kind.UNCONFIRMED : Kind.BROKEN;
    }
    return temporary ? Kind.BUSY : FINAL.contains(reason) || method.equals("GET") ? Kind.FINAL : Kind.REJECTED;
  }

  /** The body of a 429 is more precise than the header, which has whole seconds. */
  private static long requestedDelayMillis(Transport.Response response, Json body) {
    for (Json detail : body.get("details").elements()) {
      String delay = detail.get("retryDelay").string();
      if (response.status() == 429 && delay.matches("[0-9]{1,6}(\\.[0-9]{1,9})?s")) {
        return Duration.parse("PT" + delay).toMillis();
      }
    }
    String seconds = response.header("Retry-After");
    return seconds.matches("[0-9]{1,6}") ? 1000 * Long.parseLong(seconds) : 0;
  }

  private static Json parse(byte[] body) {
    try {
      return Json.parse(body);
    } catch (IllegalArgumentException e) {
      return Json.NULL; // a gateway's page
    }
  }
}
