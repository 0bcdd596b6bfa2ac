package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/**
 * The steps by which one local transaction's COMMIT decides a submission. Applications use {@link Assent#commit} instead.
 *
 * <pre>
 * flush, mark --- COMMIT --- committed
 *         |         |
 *         |         +-- fails: commitFailed
 *         +-- fails: rollBack
 * </pre>
 */
public final class LocalCommit {
  private final Decider decider;
  private final Payloads payloads;
  private final String service;
  private final Connection connection;
  private final Operations added;
  private final boolean failFast;
  private final boolean lateConstraints;
  private @Nullable Duration defaultDeadline;
  private @Nullable Deadline limit;
  /** Set by the submission. */
  private @Nullable Deadline deadline;
  /** Set if the submission has preceded the local transaction. */
  private @Nullable ReservedMark reserved;
  private @Nullable Expiry callbackLimit;
  private boolean prepared;
  private boolean detached;

  LocalCommit(Decider decider, Payloads payloads, String service, Connection connection, boolean asksDatabase, boolean failFast,
      boolean lateConstraints) {
    this.decider = decider;
    this.payloads = payloads;
    this.service = service;
    this.connection = connection;
    this.added = new Operations(asksDatabase ? connection : null, payloads);
    this.failFast = failFast;
    this.lateConstraints = lateConstraints;
  }

  /** Continues a submission that has preceded the local transaction. */
  void adopt(ReservedMark mark) {
    reserved = mark;
    added.reject("reserving first has already submitted the operations: pass all of them to that call, and read their results from the "
        + "function's argument. If they follow from the local work, use Assent.commit, or LocalCommits in a plain @Transactional");
  }

  /** Returns a copy of an operation that later changes to its payload do not affect. */
  public Operation snapshot(Operation operation) {
    return operation.withEncodedPayload(payloads);
  }

  /** Returns what {@link #markAdded} submits. */
  public Operations operations() {
    return added;
  }

  /** Reports a new savepoint. On MySQL and MariaDB, the database alone cannot always say what a rollback to it has undone. */
  public void savepoint(Object savepoint) {
    added.savepoint(savepoint);
  }

  /** Reports a rollback to a savepoint. */
  public void savepointRollback(Object savepoint) {
    added.rollBackTo(savepoint);
  }

  /**
   * Applies a framework's time limits to the submission. After the COMMIT, they would only hide its outcome.
   *
   * @param fallback applies unless the options have a {@link TxOptions#deadline}
   * @param timeLeft what is left of the local transaction's own timeout
   */
  public void limit(@Nullable Duration fallback, @Nullable Duration timeLeft) {
    defaultDeadline = fallback;
    limit = timeLeft == null ? null : Deadline.after(timeLeft);
  }

  /** Submits the operations, and writes the mark once they are ready. It must be the last work of the outermost local transaction. */
  public void mark(TxOptions options, List<Operation> operations) throws SQLException {
    writeMark(submit(options, operations));
  }

  /**
   * Like {@link #mark}, for the {@link #operations} that have survived. Their callbacks run before the mark, followed by {@code flush}.
   * If nothing is left to submit, it returns false, and the local transaction needs no further steps.
   */
  public boolean markAdded(Runnable flush) throws SQLException {
    if (reserved != null) {
      markReserved(reserved);
      return true;
    }
    Json response = submitAdded(added, flush);
    if (response != null) {
      writeMark(response);
    }
    return response != null;
  }

  /** Submits the operations that have survived, and runs their callbacks. Returns the response with the mark, or null if none is left. */
  @Nullable Json submitAdded(Operations source, Runnable flush) throws SQLException {
    List<Operation> operations = source.close();
    TxOptions options = source.options();
    if (operations.isEmpty() && options == null) {
      return null;
    }
    TxOptions actual = Objects.requireNonNullElse(options, TxOptions.defaults());
    Json response = submit(actual, operations);
    if (!source.callbacks().isEmpty()) {
      Deadline end = Deadline.after(ReservedCommit.timeForMark(response, actual.idleTimeout));
      callbackLimit = new Expiry(connection, service, response, actual);
      callbackLimit.call(end, () -> {
        runCallbacks(source, Transaction.of(response), flush);
        return true;
      });
    }
    return response;
  }

  /** The wait for the outcome gets a new deadline, because the earlier waits and the function may have used up the first. */
  private void markReserved(ReservedMark mark) throws SQLException {
    added.checkUnchanged();
    mark.write(service, lateConstraints, expiry -> decider.order(requestDeadline(mark.options()).orEarlier(expiry)));
    deadline = mark.options().nextDeadline(Assent.SUBMIT_TIMEOUT);
    prepared = true;
  }

  private Json submit(TxOptions options, List<Operation> operations) throws SQLException {
    if (deadline != null || reserved != null) {
      throw new IllegalStateException("a local commit can be marked only once");
    }
    if (options.id != null || options.isolation != null) {
      throw new IllegalArgumentException("a local commit takes neither an id nor an isolation level: use an idempotency key, and set the "
          + "level when the local transaction begins");
    }
    if (connection.getAutoCommit()) {
      throw new IllegalStateException("the connection is in autocommit mode, so its writes have committed on their own: "
          + "call setAutoCommit(false) before them");
    }
    // At COMMIT, the checks would take their locks after the other services have taken theirs.
    if (!lateConstraints && Dialect.isPostgres(connection)) {
      Sql.execute(connection, "SET CONSTRAINTS ALL IMMEDIATE");
    }
    deadline = options.submissionDeadline(null);
    Json response = decider.submit(options, operations, false, requestDeadline(options));
    deadline.follow(response);
    prepared = true;
    return response;
  }

  /** Starts the deadline of a request that is sent while the local transaction is open. */
  private Deadline requestDeadline(TxOptions options) {
    Deadline until = options.submissionDeadline(defaultDeadline);
    return limit == null ? until : until.limitedBy(limit);
  }

  /** A rollback to an earlier savepoint removes this one, and so does the end of the transaction. */
  private void runCallbacks(Operations source, Transaction transaction, Runnable flush) throws SQLException {
    Sql.execute(connection, "SAVEPOINT assent_submitted");
    for (Operations.Callback callback : source.callbacks()) {
      callback.accept(transaction);
    }
    flush.run();
    source.checkUnchanged();
    try {
      Sql.execute(connection, "RELEASE SAVEPOINT assent_submitted");
    } catch (SQLException e) {
      if (!Sql.lacksSavepoint(e)) {
        throw e;
      }
      throw new SQLException("beforeCommit has undone earlier work, or ignored an SQL error: " + Sql.message(e), "AS011", e);
    }
  }

  void writeMark(Json response) throws SQLException {
    if (!response.get("mark").isObject()) { // from a recorder
      return;
    }
    try {
      Sql.execute(connection, response.get("mark").get("sql").string());
    } catch (SQLException e) {
      throw markFailure(e, service, response);
    }
  }

  static SQLException markFailure(SQLException e, String service, Json response) {
    String hint = Sql.lacksMark(e) ? ": check that the agent of " + service + " uses this database" : "";
    String id = response.get("id").string();
    return new SQLException("cannot write the mark of transaction " + id + ": " + Sql.message(e) + hint, e.getSQLState(), e);
  }

  /**
   * Declares that the connection is about to be released, so that the remaining steps neither use it nor hurry for its sake. If the
   * transaction has not committed, it rolls that back first.
   */
  public void detach(boolean committed) {
    if (!committed) {
      endLocalTransaction();
    }
    detached = true;
  }

  /**
   * Rolls back the local transaction, and releases the other services. Call it if COMMIT was never sent.
   *
   * @throws AbortedException if a slow callback has lost the connection, so that a framework's failed rollback does not hide that cause
   */
  public void rollBack() {
    endLocalTransaction();
    decider.release();
    if (callbackLimit != null) {
      callbackLimit.rethrow();
    }
  }

  /**
   * Returns the committed transaction after a successful COMMIT.
   *
   * @throws LocalCommitLostException if the agent does not find the commit
   * @throws OutcomeUnknownException if the agent has not confirmed it in time
   */
  public Transaction committed() {
    Transaction outcome = requestCheck(true);
    if (outcome.isAborted()) {
      throw new LocalCommitLostException(outcome);
    }
    return outcome;
  }

  /**
   * Returns the decided transaction after COMMIT has failed. It has committed if only the database's response was lost.
   *
   * @throws OutcomeUnknownException if the agent has not responded in time
   */
  public Transaction commitFailed() {
    endLocalTransaction();
    return requestCheck(false);
  }

  /**
   * Like {@link #commitFailed}, for a framework that will throw whatever the outcome. It returns only if the transaction has aborted.
   *
   * @throws OutcomeUnknownException otherwise, so that the caller does not take the failure for a rollback
   */
  public void confirmRollback() {
    Transaction outcome = commitFailed();
    if (outcome.isCommitted()) {
      throw new OutcomeUnknownException(outcome);
    }
  }

  /** A caller that fails fast and still holds its connection waits only as long as a failover takes. */
  private Transaction requestCheck(boolean succeeded) {
    if (!prepared || deadline == null) {
      throw new IllegalStateException("the local commit has no mark");
    }
    return decider.check(succeeded, failFast && !detached ? deadline.orEarlier(Deadline.after(Breaker.OUTAGE)) : deadline);
  }

  /** The agent's check waits for as long as the local transaction is open. */
  private void endLocalTransaction() {
    try {
      // Hibernate may have rolled back and restored autocommit. MySQL's driver would then make the pool evict the connection.
      if (!detached && !connection.getAutoCommit()) {
        Sql.rollBack(connection);
      }
    } catch (Throwable e) {
      Assent.LOG.log(Level.DEBUG, "the local transaction has already ended, or ends with its connection", e);
    }
  }
}
