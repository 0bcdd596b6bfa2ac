package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/** One try of an interactive transaction, or the part of one that a called service has joined. */
final class Attempt {
  private static final Duration ROLLBACK_TIMEOUT = Duration.ofSeconds(10);
  private static final Duration COMPLETION_TIMEOUT = Duration.ofSeconds(1);
  private static final Duration UNDO_TIMEOUT = Duration.ofSeconds(90);
  private static final long UNDO_POLL_MILLIS = 100;

  private final Session session;
  private final String id;
  private final Deadline deadline;
  private final Payloads payloads;
  private final AtomicInteger stepNumbers = new AtomicInteger();

  private int openSteps;
  private boolean closed;
  /** Set once a step may have taken effect without its caller knowing. The transaction must then not commit. */
  private volatile @Nullable String unanswered;
  private volatile @Nullable Transaction aborted;
  private boolean maybeCommitted;
  private boolean beating;
  private @Nullable Future<?> heartbeat;

  Attempt(Session session, String id, Deadline deadline, Payloads payloads) {
    this.session = session;
    this.id = id;
    this.deadline = deadline;
    this.payloads = payloads;
  }

  String id() {
    return id;
  }

  Map<String, String> trace() {
    return session.trace();
  }

  /** Runs the function and commits. The local transaction has ended when this throws, because a rollback would wait for it. */
  <T extends @Nullable Object, E extends Throwable> T run(TxOptions options, @Nullable OwnDatabase own, Assent.Work<T, E> work) throws E {
    startHeartbeats(options.idleTimeout);
    try (LocalWork local = own == null ? null : enter(own, options.locks, true)) {
      T result = new Tx(this, payloads, local, false).call(work);
      checkHealthy();
      if (local != null) {
        prepare(local, true);
      }
      commit(local);
      return result;
    } finally {
      stopHeartbeats();
    }
  }

  <T extends @Nullable Object, E extends Throwable> T join(TxOptions options, OwnDatabase own, Assent.Work<T, E> work) throws E {
    LocalWork local = enter(own, options.locks, false);
    try (local) {
      T result = new Tx(this, payloads, local, true).call(work);
      prepare(local, false);
      return result;
    } catch (Throwable failure) {
      if (local.maybePrepared()) { // any other failure makes the agent vote no
        rollBack(failure);
      }
      throw failure;
    }
  }

  private LocalWork enter(OwnDatabase own, List<Lock> locks, boolean initiator) {
    String joined = own.service() + " has already joined transaction " + id + ", and can do so only once";
    try {
      Json operation = Json.object("service", own.service(), "when", "own", "locks", Lock.encode(locks, null));
      Json step = initiator ? Json.object("step", nextStep(), "operations", List.of(operation))
          : Json.object("step_key", "own/" + own.service(), "operations", List.of(operation));
      Json ticket = operate(step, 1).get(0);
      LocalWork local = own.database().begin(initiator, deadline);
      if (local == null) {
        throw new AssentException("no connection to the database of " + own.service() + " became free in time", null);
      }
      try {
        local.enter("enter_own", ticket);
        return local;
      } catch (SQLException | RuntimeException e) {
        local.close();
        throw e;
      }
    } catch (RejectedException e) {
      throw e.reason().equals("STEP_CONFLICT") ? new IllegalStateException(joined) : e;
    } catch (SQLException e) {
      throw switch (String.valueOf(e.getSQLState())) {
        case "AS003" -> explainEnd(e);
        case "AS004" -> new IllegalStateException(joined, e);
        case "3F000", "42883" -> new AssentException("the database lacks the schema assent_v1: check that the agent of " + own.service()
            + " uses this database, and see `assent schema postgres`", e);
        default -> new AssentException("cannot begin the own branch of " + own.service() + ": " + Sql.message(e), e);
      };
    }
  }

  private AssentException explainEnd(SQLException cause) {
    try {
      noteAbort(session.get(id, Deadline.after(ROLLBACK_TIMEOUT)));
    } catch (NoResponseException | AssentException e) {
      cause.addSuppressed(e);
    }
    Transaction known = aborted;
    return known == null ? new AssentException(Sql.message(cause), cause) : known.toException();
  }

  private static void prepare(LocalWork local, boolean hooksCanRun) {
    try {
      local.prepare(local.seal(null, hooksCanRun).get("prepare").string());
    } catch (SQLException e) {
      String cause = "25P02".equals(e.getSQLState()) ? "the function ignored an error of its local transaction" : Sql.message(e);
      throw new AssentException("cannot prepare the own branch: " + cause, e);
    }
  }

  private void commit(@Nullable LocalWork local) {
    if (deadline.hasPassed()) {
      throw new AssentException("transaction " + id + " is rolled back, because its deadline passed or its thread was interrupted", null);
    }
    maybeCommitted = true;
    Transaction decided;
    try {
      decided = session.decide(id, "/v1/transactions/" + id + "/commit", Json.object(), deadline);
    } catch (NoResponseException e) {
      throw new OutcomeUnknownException(id, e);
    } catch (RejectedException e) {
      maybeCommitted = e.reason().equals("ID_EXPIRED");
      throw maybeCommitted ? new OutcomeUnknownException(id, e) : e;
    }
    if (decided.isAborted()) {
      noteAbort(decided);
      if (local != null) {
        local.decided(false);
      }
      throw decided.toException();
    }
    if (!decided.state().equals("committed")) {
      try {
        session.post(id, "/commit", Json.object("wait", "completed"), Deadline.after(COMPLETION_TIMEOUT));
      } catch (NoResponseException | AssentException e) {
        Assent.LOG.log(Level.DEBUG, () -> "transaction " + id + " is committed, but not yet acknowledged: " + e.getMessage());
      }
    }
    if (local != null) {
      local.decided(true);
    }
  }

  /** Rolls back unless the transaction may have committed, and returns it if it is known to be aborted. */
  @Nullable Transaction rollBack(Throwable cause) {
    if (aborted != null || maybeCommitted) {
      return aborted;
    }
    boolean interrupted = Thread.interrupted();
    try {
      noteAbort(Transaction.of(session.post(id, "/rollback", Json.object(), Deadline.after(ROLLBACK_TIMEOUT))));
    } catch (NoResponseException | AssentException e) {
      cause.addSuppressed(new AssentException("the rollback of " + id + " failed, so it is left to time out: " + e.getMessage(), null));
    } finally {
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
    return aborted;
  }

  /** Waits until nothing of the aborted transaction is in effect, so that a retry cannot overtake an undo. Returns false if it gives up. */
  boolean awaitUndos(Transaction view, @Nullable Deadline limit) {
    Deadline until = limit == null ? Deadline.after(UNDO_TIMEOUT) : limit;
    try {
      while (!view.hazard() && view.branches().stream().anyMatch(Transaction.Branch::awaitsUndo) && until.sleep(UNDO_POLL_MILLIS)) {
        view = session.get(id, until);
      }
      return !view.hazard() && !until.hasPassed();
    } catch (RejectedException e) { // only an ended transaction without a hazard is forgotten
      return e.reason().equals("NOT_FOUND") || e.reason().equals("ID_EXPIRED");
    } catch (NoResponseException e) {
      return false;
    }
  }

  int nextStep() {
    return stepNumbers.incrementAndGet();
  }

  List<Json> operate(Json body, int count) {
    Json response = step("/operations", body, json -> json.get("transaction"));
    List<Json> results = response.get("results").elements();
    if (results.size() != count || response.get("results_omitted").isTrue()) {
      throw poison("the coordinator cannot return its results");
    }
    return results;
  }

  /** Sends a step. {@code view} finds the transaction in the response. */
  Json step(String route, Json body, UnaryOperator<Json> view) {
    beginStep();
    try {
      Json response = session.call("POST", "/v1/transactions/" + id + route, body, deadline, r -> Session.describes(view.apply(r), id));
      String state = view.apply(response).get("state").string();
      if (Transaction.isAborted(state)) {
        Transaction transaction = Transaction.of(view.apply(response));
        noteAbort(transaction);
        throw transaction.toException();
      }
      if (!state.equals("active")) {
        throw poison("the transaction is " + state);
      }
      return response;
    } catch (NoResponseException e) {
      throw poison(String.valueOf(e.getMessage()));
    } finally {
      endStep();
    }
  }

  /** Records a step that may have taken effect although its caller sees an error. */
  AssentException poison(String why) {
    String message = "transaction " + id + " cannot commit, because a step has no usable response: " + why;
    unanswered = message;
    return new AssentException(message, null);
  }

  private synchronized void beginStep() {
    checkOpen();
    checkHealthy();
    openSteps++;
  }

  private synchronized void endStep() {
    openSteps--;
  }

  synchronized void checkOpen() {
    if (closed) {
      throw new IllegalStateException("the function of transaction " + id + " has returned, so its Tx can no longer be used");
    }
  }

  /** Called when the function returns. */
  synchronized void close() {
    closed = true;
    if (openSteps > 0) {
      poison("it was still running on another thread when the function returned");
    }
  }

  private void checkHealthy() {
    Transaction known = aborted;
    if (known != null) {
      throw known.toException();
    }
    String message = unanswered;
    if (message != null) {
      throw new AssentException(message, null);
    }
  }

  private void noteAbort(Transaction view) {
    if (view.isAborted()) {
      aborted = view;
    }
  }

  private synchronized void startHeartbeats(Duration idleTimeout) {
    beating = true;
    scheduleHeartbeat(idleTimeout);
  }

  private synchronized void scheduleHeartbeat(Duration idleTimeout) {
    if (!beating || aborted != null) {
      return;
    }
    heartbeat = Background.after(idleTimeout.toMillis() / 3, () -> {
      try {
        noteAbort(Transaction.of(session.post(id, "/heartbeat", Json.object(), Deadline.after(idleTimeout))));
      } catch (NoResponseException | AssentException e) {
        Assent.LOG.log(Level.DEBUG, () -> "a heartbeat of transaction " + id + " failed: " + e.getMessage());
      }
      scheduleHeartbeat(idleTimeout);
    });
  }

  private synchronized void stopHeartbeats() {
    beating = false;
    if (heartbeat != null) {
      heartbeat.cancel(false);
    }
  }
}
