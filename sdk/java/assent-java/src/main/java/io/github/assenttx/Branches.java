package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.BatchUpdateException;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;

/** Serves verified calls with the functions of the schema assent_v1, which hold all rules of the protocol. */
final class Branches {
  private static final int MAX_ROUNDS = 5;
  private static final Duration ADMISSION_TIMEOUT = Duration.ofMillis(200);

  private final Database database;
  private final Payloads payloads;
  private final LockWatcher locks;
  private final VoteCache votes = new VoteCache();

  /** The user's code for a call. It returns one result for each payload. */
  interface Work {
    List<Json> run(Call call) throws Exception;
  }

  private interface Step {
    Json take() throws SQLException;
  }

  Branches(Database database, Payloads payloads) {
    this.database = database;
    this.payloads = payloads;
    this.locks = new LockWatcher(database);
  }

  Participant.Response read(String function, Json request) {
    return serve("", () -> database.call(function, request));
  }

  Participant.Response finish(String key, Json request) {
    Participant.Response response = read("finish", request);
    if (response.status() == 200) {
      votes.remove(key);
    }
    return response;
  }

  /** Serves a prepare, a do or an undo. The handlers that the work calls determine its isolation level. */
  Participant.Response work(String key, String token, Json request, List<Handler<?>> handlers, Work work) {
    return serve(key, () -> attempt(key, token, request, handlers, work));
  }

  private Participant.Response serve(String key, Step step) {
    SQLException last = null;
    for (int round = 0; round < MAX_ROUNDS; round++) {
      Json reply;
      try {
        reply = step.take();
      } catch (SQLException | RuntimeException e) {
        if (e instanceof SQLException error && Sql.lacksTables(error)) {
          Assent.LOG.log(Level.ERROR, Sql.TABLES_MISSING, e);
          return Participant.Response.error(503, Sql.TABLES_MISSING);
        }
        Assent.LOG.log(Level.WARNING, "cannot serve a call from the coordinator", e);
        return Participant.Response.error(503, "the database is unavailable, see the participant's log");
      }
      try {
        database.execute(reply.get("after").elements().stream().map(Json::string).toList());
      } catch (SQLException e) { // typically, a duplicate of the call was faster
        last = e;
        continue;
      }
      if (!reply.get("status").isNull()) {
        String body = reply.get("body").string();
        int status = Integer.parseInt(reply.get("status").string());
        return new Participant.Response(status, reply.get("cached").isTrue() ? votes.get(key, body) : body);
      }
    }
    Assent.LOG.log(Level.WARNING, "cannot complete a call from the coordinator", last);
    return Participant.Response.error(503, "the call could not be completed, see the participant's log");
  }

  private Json attempt(String key, String token, Json request, List<Handler<?>> handlers, Work work) throws SQLException {
    LocalWork local = database.begin(Admission.Kind.PARTICIPANT, null, Deadline.after(ADMISSION_TIMEOUT));
    if (local == null) {
      return Json.object("status", 503, "body", Participant.Response.error(503, "all connections are busy").body());
    }
    Exception failure;
    LockWatcher.Watch watch;
    try (local) {
      Json entered = local.enter(database.watchesLocks() ? "enter_watched" : "enter", request, handlers);
      if (!entered.get("work").isTrue()) {
        local.commit();
        return entered;
      }
      watch = locks.start(entered, local);
      try {
        Json result = entered.get("result").isNull() ? Json.NULL : Json.parse(entered.get("result").string());
        List<Json> results = work.run(new Call(local, key, token, result, payloads));
        boolean empty = results.stream().allMatch(Json::isNull);
        local.flush(!request.get("headers").isNull()); // only an action has headers
        Json sealed = local.seal(empty ? null : Json.of(results));
        watch.stop();
        return complete(local, key, sealed);
      } catch (Exception e) {
        failure = e;
      } finally {
        watch.stop();
      }
    }
    Json reply = database.call("refuse", request, describe(failure, watch));
    if (reply.get("status").string().equals("500")) {
      Assent.LOG.log(Level.ERROR, "the work of branch " + key + " failed, and will be retried", failure);
    }
    return reply;
  }

  private Json complete(LocalWork local, String key, Json reply) throws SQLException {
    if (reply.get("prepare").isNull()) {
      local.commit();
      return reply;
    }
    // Also without results: a vote that is not cached says that its results are pending, which costs another call.
    votes.put(key, reply.get("body").string());
    try {
      local.prepare(reply.get("prepare").string());
    } catch (SQLException e) {
      votes.remove(key);
      throw e;
    }
    return reply;
  }

  private static Json describe(Exception failure, LockWatcher.Watch watch) {
    Refusal refusal = Sql.cause(failure, Refusal.class, any -> true);
    if (refusal != null) {
      return Json.object("reason", refusal.getMessage(), "retryable", refusal.isRetryable(), "code", refusal.refusalCode());
    }
    // The message of a batch has the statement and its parameters, which clients must not see. Its cause is the server's error.
    SQLException error = Sql.cause(failure, SQLException.class, e -> e.getSQLState() != null && !(e instanceof BatchUpdateException));
    if (error != null && watch.caused(error)) {
      return Json.object("sqlstate", "55P03", "message", "canceling statement due to lock timeout");
    }
    return error == null ? Json.object() : Json.object("sqlstate", error.getSQLState(), "message", Sql.message(error));
  }
}
