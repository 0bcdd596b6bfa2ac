package io.github.assenttx;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import org.jspecify.annotations.Nullable;

/** A plain transaction on the MySQL or MariaDB that decides. It cannot prepare, because XA must begin before the first statement. */
final class MySqlJointBranch extends JointBranch implements JointBranch.Deciding {
  /** A mark needs this savepoint, which a deadlock or an implicit commit removes. */
  static final String SAVEPOINT = "assent_begun";
  /**
   * The guard's errors about the setup. No other error proves a rollback: a driver does not see the COMMIT inside the CALL, so it may
   * repeat the CALL after a lost response, and report the failure of the repetition.
   */
  private static final String WRONG_SETUP = "AS005|" + OTHER_DATABASE;

  /** Whether the server may have rolled back the transaction, and begun another. */
  private boolean suspect;
  private boolean committed;
  /** Whether the application has had the connection, whose settings only the pool can reset. */
  private volatile boolean exposed;

  MySqlJointBranch(JointDatabase database, JdbcTransaction local) {
    super(database, local);
  }

  /** Begins the branch of a decider that the application has not used. */
  static JointBranch beginUnused(JointDatabase database, JointIsolation requested, Deadline deadline) throws SQLException {
    Connection connection = database.reserve.take(deadline);
    JdbcTransaction local;
    try {
      local = new JdbcTransaction(connection, connection.getAutoCommit());
      connection.setAutoCommit(false);
    } catch (Throwable e) {
      database.reserve.forget(connection);
      connection.close();
      throw e;
    }
    return new MySqlJointBranch(database, local).open(requested);
  }

  @Override
  void noteExposed() {
    exposed = true;
  }

  @Override
  void start(@Nullable JdbcIsolation level) throws SQLException {
    if (level != null) {
      Sql.execute(connection, level.statement());
      Sql.execute(connection, "START TRANSACTION"); // otherwise a branch that touches no table could leave the level to the next one
    }
    connection.setSavepoint(SAVEPOINT);
  }

  /** In an open transaction, the server accepts the driver's call for later transactions, but refuses this statement. */
  @Override
  void changeIsolation(int level) throws SQLException {
    if (level != connection.getTransactionIsolation()) {
      Sql.execute(connection, JdbcIsolation.of(level).statement());
    }
    connection.setTransactionIsolation(level);
  }

  /** Has {@link #commitAlone} verify the transaction first. Doing so always would cost each lone writer a round trip. */
  @Override
  void suspectRollback() {
    suspect = true;
  }

  /** The mark has released the savepoint, which a joint mark needs too. */
  @Override
  void marked() throws SQLException {
    connection.setSavepoint(SAVEPOINT);
  }

  @Override
  void commitAlone() throws SQLException {
    try {
      if (suspect) {
        Sql.execute(connection, "RELEASE SAVEPOINT " + SAVEPOINT);
      }
    } catch (SQLException e) {
      throw Sql.lacksSavepoint(e) ? Records.endedEarly() : e;
    }
    connection.commit();
    committed = true;
  }

  @Override
  public void decide(String id, JointIdentity self, String scope) throws SQLException {
    try (PreparedStatement statement = Sql.prepare(connection, "CALL " + self.qualify("assent_v1_decide_joint") + "(?, ?, ?, ?)")) {
      self.bindDecision(statement, id, scope);
      statement.execute();
    }
    committed = true;
  }

  @Override
  public boolean hasRefusedDecision(Throwable failure) {
    return failure instanceof SQLException e && String.valueOf(e.getSQLState()).matches(WRONG_SETUP);
  }

  @Override
  void close(LocalTransaction.End how) throws SQLException {
    if (!exposed && database.reserve.isCurrent(connection) && resetsForReuse(how)) {
      database.reserve.giveBack(connection);
      return;
    }
    database.reserve.forget(connection);
    if (committed) {
      local.close();
    } else {
      super.close(how);
    }
  }

  /** Returns true only if the transaction has certainly ended. Otherwise the next decision could commit this one's mark. */
  private boolean resetsForReuse(LocalTransaction.End how) {
    try {
      if (!committed) {
        if (how == LocalTransaction.End.COMMIT) {
          return false;
        }
        Sql.rollBack(connection);
      }
      connection.setAutoCommit(local.autoCommit());
      return true;
    } catch (Throwable _) { // the ordinary end follows, and reports the failure
      return false;
    }
  }
}
