package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;

/** Prepares and ends a branch on MySQL, which cannot say how another session has ended it. */
final class XaPreparedBranch extends PreparedBranch {
  private static final int UNKNOWN_XID = 1397;
  private static final int LOCK_WAIT_TIMEOUT = 1205;

  private final XaJointBranch xa;
  private final JointIdentity self;
  private boolean sent;

  XaPreparedBranch(XaJointBranch xa, JointIdentity self, String xid) {
    super(xa, xid);
    this.xa = xa;
    this.self = self;
  }

  @Override
  void prepare() throws SQLException {
    xa.endWork(self);
    sent = true;
    xa.prepare();
  }

  @Override
  boolean mayHavePrepared(SQLException failure) {
    return sent;
  }

  @Override
  Fate endOnOwnConnection(boolean commit) throws SQLException {
    if (!xa.isPrepared()) { // the session may still be inside XA, so it is closed first
      return Fate.UNKNOWN;
    }
    branch.connection.setAutoCommit(true); // the server ends a detached branch only in this mode
    Fate seen = commit ? end(branch.connection, true) : endOn(branch.connection, false);
    xa.noteEnded();
    return seen;
  }

  /**
   * A replica has the prepared branch too, and lets any account end it in spite of read_only. The branch would then stay prepared on the
   * primary. A rollback there would also count as proof of the outcome, although the primary may have committed long ago.
   */
  @Override
  Fate endOn(Connection connection, boolean commit) throws SQLException {
    if (!"0".equals(Sql.firstValue(connection, "SELECT @@global.read_only"))) {
      throw new SQLException("the connection leads to a read-only server");
    }
    return end(connection, commit);
  }

  private Fate end(Connection connection, boolean commit) throws SQLException {
    try {
      Sql.execute(connection, (commit ? "XA COMMIT " : "XA ROLLBACK ") + name);
      return commit ? Fate.COMMITTED : Fate.ABORTED;
    } catch (SQLException e) {
      return switch (e.getErrorCode()) {
        case UNKNOWN_XID -> Fate.GONE;
        case LOCK_WAIT_TIMEOUT -> Fate.BLOCKED;
        default -> throw e;
      };
    }
  }
}
