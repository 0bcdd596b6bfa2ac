package io.github.assenttx;

import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Begins the tries of one interactive transaction. With {@link TxOptions#lockAtBegin}, each begin also enlists the own branch. */
final class Begin {
  private final Session session;
  private final Ids ids;
  private final TxOptions options;
  private final @Nullable OwnDatabase own;

  /**
   * A try that has begun.
   *
   * @param view the response, which may report an abort if the begin has waited for keys
   * @param named the local transaction of the branch that the begin has named, or null. The caller must close it.
   */
  record Begun(String id, Json view, @Nullable LocalWork named) {}

  Begin(Session session, Ids ids, TxOptions options, @Nullable OwnDatabase own) {
    this.session = session;
    this.ids = ids;
    this.options = options;
    this.own = own;
  }

  Begun next(@Nullable String retryOf, Deadline deadline) {
    if (own == null || !options.lockAtBegin) {
      return send(retryOf, null, null, deadline);
    }
    try {
      LocalWork local = connect(own, deadline);
      try {
        return send(retryOf, own.branch(own.database().checkOwnBranch(local), options.locks), local, deadline);
      } catch (Throwable failure) {
        local.close();
        throw failure;
      }
    } catch (SQLException e) {
      throw own.cannotBegin(e);
    }
  }

  /**
   * The connection precedes the keys, because the coordinator cannot see a wait for a connection. A place in {@link Admission} is not
   * enough: local commits hold connections outside it while they wait for keys.
   */
  private LocalWork connect(OwnDatabase database, Deadline deadline) throws SQLException {
    Duration timeout = options.timeout == null ? Assent.RUN_TIMEOUT : options.timeout;
    LocalWork local = database.connect(Admission.Kind.INITIATOR, options, deadline.orEarlier(Deadline.after(timeout)), () -> false);
    if (local == null) {
      throw database.noConnection();
    }
    return local;
  }

  private Begun send(@Nullable String retryOf, @Nullable List<Json> branch, @Nullable LocalWork local, Deadline deadline) {
    for (int corrections = 0; ; corrections++) {
      String id = ids.next(options.idempotencyKey, retryOf);
      Json body = Json.object(
          "id", id, "timeout", options.timeout, "idle_timeout", options.idleTimeout, "retry_of", retryOf, "labels", options.labelsOrNull(),
          "idempotency_key", options.idempotencyKey, "operations", branch);
      Completion completion = new Completion(session, options);
      try {
        Json response = session.call(NewWork.TRANSACTION, "POST", "/v1/transactions:begin", body, deadline,
            view -> Session.describes(view, id) || IdempotencyKeys.replays(view, options.idempotencyKey));
        if (Session.describes(response, id)) {
          return new Begun(id, response, local);
        }
        if (local != null) {
          local.close(); // the wait for the key's holder needs no connection
        }
        throw new ReplayedException(completion.awaitHolder(response));
      } catch (NoResponseException e) {
        if (e.maybeAccepted) { // the rollback also stops a begin that arrives after it
          session.postDetached(id, "/rollback", Json.object());
        }
        throw new AssentException("cannot begin a transaction: " + e.getMessage(), null);
      } catch (RejectedException e) {
        if (!ids.learn(e) || corrections == Assent.MAX_CLOCK_CORRECTIONS) {
          throw e;
        }
      }
    }
  }
}
