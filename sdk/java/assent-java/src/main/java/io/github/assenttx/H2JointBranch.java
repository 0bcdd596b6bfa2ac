package io.github.assenttx;

import java.sql.SQLException;
import org.jspecify.annotations.Nullable;

/** A plain transaction on the H2 of an application's tests. H2 has no agent, so it must be the transaction's only database. */
final class H2JointBranch extends JointBranch {
  private static final String DEADLOCK = "40001";

  /** Null unless the branch has changed the level of its session. H2 has none for a single transaction. */
  private @Nullable Integer sessionsLevel;
  private boolean begun;
  private boolean rolledBack;

  H2JointBranch(JointDatabase database, JdbcTransaction local) {
    super(database, local);
  }

  @Override
  void start(@Nullable JdbcIsolation level) throws SQLException {
    if (level != null) {
      sessionsLevel = connection.getTransactionIsolation();
      connection.setTransactionIsolation(level.number);
    }
  }

  /** The driver commits at this call, even if the level stays the same. */
  @Override
  void changeIsolation(int level) throws SQLException {
    if (!begun) {
      connection.setTransactionIsolation(level);
    } else if (level != connection.getTransactionIsolation()) {
      throw new SQLException("TRANSACTION_CONTROL: set the isolation level before the transaction's first statement", "25001");
    }
  }

  @Override
  boolean isStillOpen() {
    begun = true;
    return true;
  }

  @Override
  void noteFailure(SQLException failure) {
    rolledBack |= DEADLOCK.equals(failure.getSQLState());
  }

  @Override
  void commitAlone() throws SQLException {
    if (rolledBack) {
      throw Records.endedEarly();
    }
    connection.commit();
  }

  @Override
  void close(LocalTransaction.End how) throws SQLException {
    Sql.Reset release = () -> super.close(how);
    try (release) {
      if (sessionsLevel != null) {
        Sql.rollBack(connection); // the only branch has committed by now, if it ever does
        connection.setTransactionIsolation(sessionsLevel);
      }
    }
  }
}
