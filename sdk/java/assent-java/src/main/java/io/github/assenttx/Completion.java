package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeParseException;

/**
 * Gives participants a second to apply a commit, so that the caller can read its writes. A node spends that second itself before it
 * responds, unless it loses the leadership meanwhile. So the client waits only for what is left of the second.
 */
final class Completion {
  private static final Duration WAIT = Duration.ofSeconds(1);

  private final Session session;
  private final boolean wanted;
  private final Deadline afterRequest = Deadline.after(WAIT);

  /** Must directly precede the request that finds the transaction committed. */
  Completion(Session session, TxOptions options) {
    this.session = session;
    this.wanted = !options.decided;
  }

  /** Returns the latest view of a transaction that the caller has committed. */
  Json awaitOwn(Json view) {
    String id = view.get("id").string();
    try {
      return isOver(view) ? view : session.post(id, "/commit", Json.object("wait", "completed"), end(view));
    } catch (NoResponseException | AssentException e) {
      Assent.LOG.log(Level.DEBUG, () -> "transaction " + id + " is committed, but not yet acknowledged: " + e.getMessage());
      return view;
    }
  }

  /** Returns the latest view of the transaction that has committed with the caller's idempotency key. */
  Json awaitHolder(Json view) {
    String id = view.get("id").string();
    try {
      return isOver(view) ? view
          : session.call("GET", "/v1/transactions/" + id, null, end(view), next -> Session.describes(next, id) && isComplete(next));
    } catch (NoResponseException | AssentException e) {
      return view; // it is committed either way
    }
  }

  private boolean isOver(Json view) {
    return !wanted || isComplete(view) || end(view).hasPassed();
  }

  /** Slow votes must not use up the second, so it also counts from the decision. That time is from another clock. */
  private Deadline end(Json view) {
    try {
      Duration age = Duration.between(Instant.parse(view.get("decided_at").string()), Instant.now());
      return afterRequest.orLater(Deadline.after(age.isNegative() ? WAIT : WAIT.minus(age)));
    } catch (DateTimeParseException e) {
      return afterRequest;
    }
  }

  private static boolean isComplete(Json view) {
    return view.get("state").string().equals("committed");
  }
}
