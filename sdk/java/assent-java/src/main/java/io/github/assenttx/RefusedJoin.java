package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Aborts a transaction that a service could not join. Its caller might otherwise ignore the error, and commit without the work. */
final class RefusedJoin {
  static final Duration TIMEOUT = Duration.ofSeconds(5);

  private RefusedJoin() {}

  static void abort(Session session, String id, @Nullable OwnDatabase own) {
    boolean interrupted = Thread.interrupted();
    try {
      send(session, id, own, Deadline.after(TIMEOUT));
    } catch (NoResponseException | AssentException e) {
      Assent.LOG.log(Level.WARNING, "cannot abort transaction " + id + " after a failed join: " + e.getMessage());
    } finally {
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  private static void send(Session session, String id, @Nullable OwnDatabase own, Deadline deadline) throws NoResponseException {
    try {
      session.post(id, "/rollback", Json.object(), deadline);
    } catch (RejectedException e) {
      if (own == null || !e.reason().equals("NOT_OWNER")) {
        throw e;
      }
      Dialect known = own.database().dialect(); // null if the database has never been reached
      try {
        addBranch(session, id, own, known == null ? Dialect.POSTGRESQL : known, deadline);
      } catch (RejectedException mismatch) {
        if (known != null || !mismatch.reason().equals("CANNOT_OWN")) {
          throw mismatch;
        }
        addBranch(session, id, own, Dialect.MYSQL, deadline);
      }
    }
  }

  /** Only the owner may roll back. This branch is never prepared, so it votes no, or aborts at once if it is the service's second. */
  private static void addBranch(Session session, String id, OwnDatabase own, Dialect dialect, Deadline until) throws NoResponseException {
    List<Json> locks = Lock.encode(List.of(Lock.shared("assent-abort/" + id)));
    Json step = Json.object("step_key", "own/" + own.service() + "/abort",
        "operations", List.of(Json.object("service", own.service(), "when", dialect.when(), "locks", locks)));
    session.call("POST", "/v1/transactions/" + id + "/operations", step, until, Json::isObject);
  }
}
