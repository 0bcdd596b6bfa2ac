package io.github.assenttx;

import java.sql.SQLException;

/**
 * Notices a rollback to a savepoint around a step of an own branch. Each step raises a count inside the local transaction, so such a
 * rollback lowers it, however the application has sent that rollback. docs/internals/savepoints.md explains the method.
 */
final class StepCounter {
  static final String GUIDE = " (see docs/guides/own-branches.md#savepoints)";

  private final Increment increment;
  private int counted;
  private boolean closed;

  /** Raises the database's count by one. */
  interface Increment {
    void run() throws SQLException;
  }

  StepCounter(Increment increment) {
    this.increment = increment;
  }

  /** Any thread may take a step, even one that outlasts the function. By then, the connection may serve other work. */
  synchronized void count() throws SQLException {
    if (closed) {
      throw new SQLException("the branch has ended", "08003");
    }
    increment.run();
    counted++;
  }

  /** Ends the counting, and returns the count that the database must still have. */
  synchronized int close() {
    closed = true;
    return counted;
  }

  static AssentException rolledBack() {
    return new AssentException("STEP_ROLLED_BACK: a rollback to a savepoint has undone the work around a step, which cannot be taken "
        + "back, so the transaction cannot commit: take the step after that work has succeeded" + GUIDE, null);
  }
}
