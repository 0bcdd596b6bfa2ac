package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Prepares and ends a branch on PostgreSQL, which can say how another session has ended it. */
final class PostgresPreparedBranch extends PreparedBranch {
  private static final String NAME_GONE = "42704";
  private static final String NAME_BUSY = "55000";
  private static final String XID_IN_FUTURE = "22023";
  private static final Duration AGENT_TIMEOUT = Duration.ofSeconds(5);
  private static final long POLL_MILLIS = 10;

  private final PostgresJointBranch postgres;
  private final JointIdentity self;
  private final String cluster;
  /** Null unless the prepare has succeeded. */
  private @Nullable String xid;

  PostgresPreparedBranch(PostgresJointBranch postgres, JointIdentity self, String cluster, String name) {
    super(postgres, name);
    this.postgres = postgres;
    this.self = self;
    this.cluster = cluster;
  }

  @Override
  void prepare() throws SQLException {
    xid = postgres.prepare(cluster, self, name);
  }

  @Override
  boolean mayHavePrepared(SQLException failure) {
    return PostgresBranch.mayHavePrepared(failure);
  }

  @Override
  Fate endOnOwnConnection(boolean commit) throws SQLException {
    if (xid != null && postgres.keepsSession()) {
      return end(branch.connection, commit, true);
    }
    Sql.rollBack(branch.connection); // if the PREPARE has never reached the server, enabling autocommit would commit the work
    return Sql.inAutoCommit(branch.connection, () -> endOn(branch.connection, commit));
  }

  @Override
  Fate endOn(Connection connection, boolean commit) throws SQLException {
    return end(connection, commit, false);
  }

  /** {@code inTransaction} says that the empty transaction after the PREPARE is open. */
  private Fate end(Connection connection, boolean commit, boolean inTransaction) throws SQLException {
    try (Statement statement = Sql.statement(connection)) { // only a batch is one round trip and two statements in every query mode
      if (inTransaction) {
        statement.addBatch("COMMIT"); // a ROLLBACK would count in the server's statistics
      }
      statement.addBatch((commit ? "COMMIT" : "ROLLBACK") + " PREPARED '" + name + "'");
      statement.executeBatch();
      return commit ? Fate.COMMITTED : Fate.ABORTED;
    } catch (SQLException e) {
      if (!NAME_GONE.equals(e.getSQLState()) && !NAME_BUSY.equals(e.getSQLState())) {
        throw e;
      }
      return xid == null ? Fate.GONE : status(connection, xid);
    }
  }

  /** Asks the database how an agent or an operator has ended the branch. */
  private static Fate status(Connection connection, String xid) throws SQLException {
    Deadline deadline = Deadline.after(AGENT_TIMEOUT);
    String status;
    try {
      do {
        status = Sql.firstRow(connection, "SELECT pg_xact_status(?::xid8)", List.of(xid)).getFirst();
      } while ("in progress".equals(status) && deadline.sleep(POLL_MILLIS));
    } catch (SQLException e) {
      if (XID_IN_FUTURE.equals(e.getSQLState())) {
        return Fate.LOST;
      }
      throw e;
    }
    return "committed".equals(status) ? Fate.COMMITTED : "aborted".equals(status) ? Fate.ABORTED : Fate.UNKNOWN;
  }
}
