package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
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
  private final Assent assent;
  private final Payloads payloads;
  private final Session session;
  private final String service;
  private final Connection connection;
  private @Nullable Deadline deadline;
  /** Set once the coordinator may be waiting for this commit. */
  private @Nullable String id;

  LocalCommit(Assent assent, Payloads payloads, String service, Connection connection) {
    this.assent = assent;
    this.payloads = payloads;
    this.session = assent.session(null);
    this.service = service;
    this.connection = connection;
  }

  /** Returns a copy of an operation that later changes to its payload do not affect. */
  public Operation snapshot(Operation operation) {
    return operation.withEncodedPayload(payloads);
  }

  /** Submits the operations, and writes the mark once they are ready. It must be the last work of the outermost local transaction. */
  public void mark(TxOptions options, List<Operation> operations) throws SQLException {
    if (deadline != null) {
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
    deadline = options.nextDeadline(Assent.SUBMIT_TIMEOUT);
    String statement = submit(options, operations, deadline);
    try {
      Sql.execute(connection, statement);
    } catch (SQLException e) {
      boolean foreign = String.valueOf(e.getSQLState()).matches("AS010|3F000|42883|42000");
      String hint = foreign ? ": check that the agent of " + service + " uses this database" : "";
      throw new SQLException("cannot write the mark of transaction " + id + ": " + Sql.message(e) + hint, e.getSQLState(), e);
    }
  }

  private String submit(TxOptions options, List<Operation> operations, Deadline until) {
    Json decidedBy = Json.object("service", service, "locks", Lock.encode(options.locks, null));
    Json response;
    try {
      response = assent.send(session, options, operations, decidedBy, until);
    } catch (OutcomeUnknownException e) { // without its mark, it cannot commit
      id = e.id();
      throw new AssentException("transaction " + id + " is rolled back, because it got no mark: " + e.why, null);
    }
    id = response.get("id").string();
    String statement = response.get("mark").get("sql").string();
    if (statement.isEmpty()) { // only an operator can force that
      throw new OutcomeUnknownException(id, new NoResponseException("it was decided without its local work, which is rolled back"));
    }
    return statement;
  }

  /** Rolls back the local transaction, and releases the other services. Call it if COMMIT was never sent. */
  public void rollBack() {
    endLocalTransaction();
    if (id != null) {
      session.postDetached(id, "/rollback", Json.object());
    }
  }

  /**
   * Returns the committed transaction after a successful COMMIT.
   *
   * @throws LocalCommitLostException if the agent does not find the commit
   * @throws OutcomeUnknownException if the agent has not confirmed it in time
   */
  public Transaction committed() {
    Transaction outcome = requestCheck("; the local COMMIT succeeded, and the operations will follow it");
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
    return requestCheck("; the local COMMIT reported an error, and the operations will follow its true outcome");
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

  private Transaction requestCheck(String advice) {
    if (id == null || deadline == null) {
      throw new IllegalStateException("the local commit has no mark");
    }
    try {
      return session.decide(id, "/v1/transactions/" + id + "/commit", Json.object(), deadline);
    } catch (NoResponseException | RuntimeException e) {
      session.postDetached(id, "/commit", Json.object("wait", "none"));
      throw new OutcomeUnknownException(id, e, advice);
    }
  }

  /** The agent's check waits for as long as the local transaction is open. */
  private void endLocalTransaction() {
    try {
      connection.rollback();
    } catch (SQLException | RuntimeException e) {
      Assent.LOG.log(Level.DEBUG, "the local transaction has already ended, or ends with its connection", e);
    }
  }
}
