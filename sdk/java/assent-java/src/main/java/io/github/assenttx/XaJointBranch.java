package io.github.assenttx;

import java.sql.SQLException;
import java.util.List;
import java.util.UUID;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * An XA transaction on a MySQL that does not decide.
 *
 * <pre>
 * XA START --- work --+-- alone:  XA END, XA COMMIT ONE PHASE
 *                     +-- joint:  guard, XA END, XA PREPARE, and then {@link XaPreparedBranch}
 *                     +-- undone: XA END, XA ROLLBACK
 * </pre>
 *
 * <p>The server refuses a COMMIT or DDL inside XA, and XA END fails after a deadlock, so the branch needs no savepoint. Autocommit is off
 * nonetheless: otherwise a driver that reconnects would let the later statements commit alone.
 *
 * <p>A pool cannot see an XA transaction. So the session is closed unless the server has confirmed that the transaction has ended.
 */
final class XaJointBranch extends JointBranch implements JointBranch.Preparing {
  private static final int READ_ONLY_TRANSACTION = 1792;

  /** The XID, as SQL. It names the decider, so it depends on the probes' results at the database's first use. */
  private final String xid;
  /** False if a probe had not passed by then. The branch can then only commit alone. */
  private final boolean recoverable;
  private volatile Stage stage = Stage.IN_DOUBT;
  /** See {@link Routines}. Null if no routine can hide an error. */
  private @Nullable Long rejectedBefore;
  private boolean used;
  private boolean written;
  private boolean commitSent;

  /** What the session is known to be in. */
  private enum Stage { ACTIVE, PREPARED, ENDED, IN_DOUBT }

  XaJointBranch(JointDatabase database, JdbcTransaction local, Supplier<String> id) {
    super(database, local);
    JointIdentity decider = database.decider().probe.latest();
    JointIdentity self = database.probe.latest();
    if (decider != null && self != null && self.canPrepareXaFor(decider)) {
      this.xid = decider.xid(id.get(), self);
      this.recoverable = true;
    } else {
      this.xid = "'assent-alone:" + UUID.randomUUID() + "'";
      this.recoverable = false;
    }
  }

  @Override
  void start(@Nullable JdbcIsolation level) throws SQLException {
    Boolean mayHideErrors = database.routines.recentResult();
    if (mayHideErrors == null) {
      mayHideErrors = database.routines.mayHideErrors(connection);
      Sql.rollBack(connection); // inside the branch, the search would take the snapshot of REPEATABLE READ before the application's locks
    }
    if (level != null) {
      Sql.execute(connection, level.statement());
    }
    run("XA START " + xid, Stage.ACTIVE);
    rejectedBefore = mayHideErrors ? Routines.countRejected(connection) : null;
  }

  /** XA START has fixed the level, so a branch without work begins again. */
  @Override
  void changeIsolation(int level) throws SQLException {
    if (level == connection.getTransactionIsolation()) {
      return;
    }
    if (used) {
      throw new SQLException("TRANSACTION_CONTROL: set the isolation level before the transaction's first statement", "25001");
    }
    try {
      rollBack();
      connection.setTransactionIsolation(level);
    } finally {
      run("XA START " + xid, Stage.ACTIVE);
    }
  }

  @Override
  boolean isStillOpen() {
    used = true;
    return stage == Stage.ACTIVE;
  }

  @Override
  void suspectRollback() {
    used = true;
  }

  @Override
  void noteSuccess(boolean changedRows) {
    written |= changedRows;
  }

  @Override
  void allowMark() throws SQLException {
    connection.setSavepoint(MySqlJointBranch.SAVEPOINT);
  }

  @Override
  JointIdentity requireProbed() throws SQLException {
    JointIdentity self = super.requireProbed();
    if (!recoverable) {
      database.probe.hurry(); // the latest probe may have taken this database for the decider
      throw probedLate();
    }
    return self;
  }

  private SQLException probedLate() {
    return new SQLException("PROBE_FAILED: the probes of " + database.service + " and " + database.decider().service + " had not passed, "
        + "or had other results, when the transaction began to use " + database.service + ": repeat the transaction", OTHER_DATABASE);
  }

  @Override
  void commitAlone() throws SQLException {
    checkRoutines();
    run("XA END " + xid, Stage.IN_DOUBT);
    commitSent = true;
    run("XA COMMIT " + xid + " ONE PHASE", Stage.ENDED);
  }

  @Override
  boolean hasRefusedCommit(Throwable failure) {
    return !commitSent;
  }

  private void checkRoutines() throws SQLException {
    if (rejectedBefore != null && Routines.countRejected(connection) > rejectedBefore) {
      throw new SQLException("TRANSACTION_CONTROL: the work at " + database.service + " has run a statement such as START TRANSACTION, "
          + "COMMIT or CREATE TEMPORARY TABLE, which an XA transaction rejects, and has ignored the error: remove that statement, or call "
          + "its procedure outside the transaction", "25000");
    }
  }

  @Override
  public PreparedBranch toPrepare(String id, JointIdentity decider, JointIdentity self) throws SQLException {
    if (!self.canPrepareXaFor(decider) || !xid.equals(decider.xid(id, self))) { // an agent would ask another database for the mark
      throw probedLate();
    }
    return new XaPreparedBranch(this, self, xid);
  }

  /** Runs the checks, and everything else that precedes XA PREPARE. */
  void endWork(JointIdentity self) throws SQLException {
    checkRoutines();
    if (!written) {
      keepLocks(self);
    }
    Sql.execute(connection, "CALL " + self.qualify("assent_v1_guard_xa") + "('" + self.cluster() + "', '" + self.qualifier() + "')");
    run("XA END " + xid, Stage.IN_DOUBT);
  }

  /** MySQL releases the locks of a branch without writes at its prepare, so this writes a mark. The clean-up deletes it like a probe's. */
  private void keepLocks(JointIdentity self) throws SQLException {
    try (Sql.Reset _ = allowWrites()) {
      Sql.execute(connection, "INSERT INTO " + self.qualify("assent_v1_decision") + " (txn, committed, scope) VALUES ('"
          + database.assent.get().newId() + "', TRUE, '" + self.scope(List.of()) + "')");
    } catch (SQLException e) {
      throw e.getErrorCode() != READ_ONLY_TRANSACTION ? e : new SQLException(database.service + " has begun on a read-only connection, "
          + "but a joint commit must write a row there: make its pool writable, or read it outside the transaction", e.getSQLState(), e);
    }
  }

  /** After XA START, the server applies {@link java.sql.Connection#setReadOnly} only to later transactions. The driver does so at once. */
  private Sql.Reset allowWrites() throws SQLException {
    if (!connection.isReadOnly()) {
      return () -> {};
    }
    connection.setReadOnly(false);
    return () -> connection.setReadOnly(true);
  }

  /** The guard has verified that the server then detaches the branch from this session. */
  void prepare() throws SQLException {
    run("XA PREPARE " + xid, Stage.PREPARED);
  }

  boolean isPrepared() {
    return stage == Stage.PREPARED;
  }

  /** Reports that the session has worked to the end, and has no transaction. */
  void noteEnded() {
    stage = Stage.ENDED;
  }

  private void rollBack() throws SQLException {
    run("XA END " + xid, Stage.IN_DOUBT);
    run("XA ROLLBACK " + xid, Stage.ENDED);
  }

  private void run(String statement, Stage next) throws SQLException {
    stage = Stage.IN_DOUBT;
    Sql.execute(connection, statement);
    stage = next;
  }

  /** Every branch counts as a writer, so one that is still active has not committed. */
  @Override
  void close(LocalTransaction.End how) throws SQLException {
    Sql.Reset release = () -> {
      if (stage == Stage.ENDED) {
        local.close();
      } else {
        local.discard();
      }
    };
    try (release) {
      if (stage == Stage.ACTIVE) {
        rollBack();
      }
    }
  }
}
