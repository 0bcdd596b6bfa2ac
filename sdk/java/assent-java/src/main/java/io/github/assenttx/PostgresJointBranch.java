package io.github.assenttx;

import io.github.assenttx.PostgresDriver.State;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.sql.Statement;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/** A plain transaction on PostgreSQL, which can decide or prepare. */
final class PostgresJointBranch extends JointBranch implements JointBranch.Deciding, JointBranch.Preparing {
  private static final String ABORTED = "25P02";

  private final PostgresDriver driver;
  private boolean begun;
  private boolean written;
  private boolean constraintsChecked;
  /** Whether the statement that began the transaction has also aborted it, and none has succeeded since. */
  private boolean abortedAtOnce;

  PostgresJointBranch(JointDatabase database, JdbcTransaction local) throws SQLException {
    super(database, local);
    this.driver = PostgresDriver.of(connection);
  }

  @Override
  void start(@Nullable JdbcIsolation level) throws SQLException {
    if (level != null) {
      Sql.execute(connection, level.statement());
      begun = true;
    }
  }

  @Override
  void changeIsolation(int level) throws SQLException {
    connection.setTransactionIsolation(level); // the driver refuses this in an open transaction
  }

  @Override
  void noteSuccess(boolean changedRows) {
    written |= changedRows;
    abortedAtOnce = false;
  }

  /** {@link #isStillOpen} has seen any earlier work through unwrap, such as COPY. */
  @Override
  void noteFailure(SQLException failure) {
    abortedAtOnce |= !begun && driver.state() == State.FAILED;
  }

  @Override
  boolean isStillOpen() {
    if (driver.state() == State.IDLE) {
      return !begun && !written; // the driver sends BEGIN only with a statement, and an empty batch has none
    }
    begun = true;
    return true;
  }

  @Override
  boolean isAbortedAndEmpty() {
    return abortedAtOnce && driver.state() == State.FAILED;
  }

  /** A locked row counts as a write. */
  @Override
  boolean isWriter() throws SQLException {
    if (!written) {
      written = Sql.firstRow(connection, "SELECT pg_current_xact_id_if_assigned()", List.of()).getFirst() != null;
    }
    return written;
  }

  /** The mark refuses a transaction that has only read. */
  @Override
  void allowMark() throws SQLException {
    if (!written) {
      Sql.execute(connection, "SELECT pg_current_xact_id()");
      written = true;
    }
  }

  @Override
  void checkConstraints() throws SQLException {
    if (!constraintsChecked) {
      Sql.execute(connection, "SET CONSTRAINTS ALL IMMEDIATE");
      constraintsChecked = true;
    }
  }

  /** A copy has the same rows as its original, so only its name can tell them apart. */
  @Override
  JointIdentity requireProbed() throws SQLException {
    JointIdentity probed = super.requireProbed();
    if (!probed.catalog().equals(connection.getCatalog())) { // the driver keeps the name for the whole session
      database.probe.hurry();
      throw new SQLException("PROBE_FAILED: this connection leads to the database " + connection.getCatalog() + ", but the probe of "
          + database.service + " has found " + probed.catalog() + ": name each database's own pool, not a router", OTHER_DATABASE);
    }
    return probed;
  }

  @Override
  void commitAlone() throws SQLException {
    try (PreparedStatement statement = Sql.prepare(connection, "SELECT 1; COMMIT")) {
      statement.execute();
    }
  }

  @Override
  boolean hasRefusedCommit(Throwable failure) {
    return provesRollback(failure) || failure instanceof SQLException e && !PostgresBranch.mayHavePrepared(e);
  }

  @Override
  public PreparedBranch toPrepare(String id, JointIdentity decider, JointIdentity self) {
    return new PostgresPreparedBranch(this, self, decider.cluster(), decider.preparedName(id, self));
  }

  /**
   * Returns whether an empty transaction follows the PREPARE. A pooler such as PgBouncer would otherwise give the server's session away,
   * and COMMIT PREPARED could then queue behind the transactions that wait for this branch's rows.
   */
  boolean keepsSession() {
    return !driver.mayAutosave();
  }

  /** Runs the guard and prepares, in one round trip. Returns the transaction's xid. */
  String prepare(String cluster, JointIdentity self, String name) throws SQLException {
    try (Statement statement = Sql.statement(connection)) {
      statement.execute("SELECT assent_v1.prepare_joint('" + cluster + "', '" + self.service() + "', '" + self.identity()
          + "'); PREPARE TRANSACTION '" + name + (keepsSession() ? "'; BEGIN" : "'"));
      rejectWarnings(statement);
      ResultSet row = statement.getResultSet(); // c3p0 fails if this is called twice
      row.next();
      return Objects.requireNonNull(row.getString(1));
    }
  }

  @Override
  public void decide(String id, JointIdentity self, String scope) throws SQLException {
    try (PreparedStatement statement = Sql.prepare(connection, "SELECT assent_v1.decide_joint(?, ?, ?, ?); COMMIT")) {
      self.bindDecision(statement, id, scope);
      statement.execute();
      rejectWarnings(statement);
    }
  }

  @Override
  public boolean hasRefusedDecision(Throwable failure) {
    if (!(failure instanceof SQLException)) {
      return false;
    }
    if (provesRollback(failure)) {
      return true;
    }
    try {
      Sql.execute(connection, "SELECT 1");
      return false;
    } catch (SQLException next) { // a transaction that is aborted and still open has not reached its COMMIT
      return ABORTED.equals(next.getSQLState());
    }
  }

  /** A canceled wait for a standby succeeds with a warning, and a failover could then undo the statement. JDBC also lists notices. */
  private static void rejectWarnings(Statement statement) throws SQLException {
    for (SQLWarning warning = statement.getWarnings(); warning != null; warning = warning.getNextWarning()) {
      if (!"00000".equals(warning.getSQLState())) {
        throw new SQLException("the statement may not be replicated: " + warning.getMessage(), "08007", warning);
      }
    }
  }

  @Override
  void cancelStatement(@Nullable Statement statement) {
    Sql.cancelOnPostgres(connection);
  }
}
