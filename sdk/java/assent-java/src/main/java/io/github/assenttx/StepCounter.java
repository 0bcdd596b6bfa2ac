package io.github.assenttx;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;

/**
 * Notices a rollback to a savepoint around a step of an own branch. Each step raises a count inside the local transaction, so such a
 * rollback lowers it, however the application has sent that rollback. docs/internals/savepoints.md explains the method.
 */
final class StepCounter {
  static final String GUIDE = " (see docs/guides/own-branches.md#savepoints)";

  private final Increment increment;
  private final List<Step> steps = new ArrayList<>();
  /** As of the latest count, in the order of their counts. */
  private final List<Step> surviving = new ArrayList<>();
  private boolean closed;

  /** Raises the database's count by one, and returns the new count. {@code isDoubtful} means that an earlier count may not matter. */
  interface Increment {
    int run(boolean isDoubtful) throws SQLException;
  }

  /** A counted step. Its count matters only if the coordinator then accepts the step as a write. */
  static final class Step {
    private final int count;
    private boolean isRolledBack;
    private volatile boolean hasWritten;

    private Step(int count) {
      this.count = count;
    }

    void noteWrite() {
      hasWritten = true;
    }
  }

  StepCounter(Increment increment) {
    this.increment = increment;
  }

  /** Any thread may take a step, even one that outlasts the function. By then, the connection may serve other work. */
  synchronized Step count() throws SQLException {
    if (closed) {
      throw new SQLException("the branch has ended", "08003");
    }
    boolean isDoubtful = surviving.stream().anyMatch(earlier -> !earlier.hasWritten);
    Step step = new Step(Math.max(increment.run(isDoubtful), 1)); // another thread's rollback may have lowered the count again
    while (!surviving.isEmpty() && surviving.getLast().count >= step.count) {
      surviving.removeLast().isRolledBack = true;
    }
    steps.add(step);
    surviving.add(step);
    return step;
  }

  /** Returns whether a later count has shown that the step is rolled back. */
  synchronized boolean isRolledBack(Step step) {
    return step.isRolledBack;
  }

  /** Ends the counting. */
  synchronized void close() {
    closed = true;
  }

  /** Fails if a write is known to be rolled back. Returns the count that the database must still reach, to check the others. */
  synchronized int check() {
    List<Step> writes = steps.stream().filter(step -> step.hasWritten).toList();
    if (writes.stream().anyMatch(step -> step.isRolledBack)) {
      throw rolledBack();
    }
    return writes.isEmpty() ? 0 : writes.getLast().count;
  }

  static AssentException rolledBack() {
    return new AssentException("STEP_ROLLED_BACK: a rollback to a savepoint has undone the work around a step or a called service's "
        + "write, which cannot be taken back, so the transaction cannot commit: take the step or make the call after that work has "
        + "succeeded, or give shared keys to a join that only reads" + GUIDE, null);
  }

  /** Returns the message for a write whose count has failed. */
  static String notCounted(Throwable cause) {
    return cause instanceof AssentException ? String.valueOf(cause.getMessage())
        : "STEP_NOT_COUNTED: a step writes to its own branch, and that write failed, so the transaction cannot commit: close your rows, "
            + "and roll back a failed statement, before you take a step" + GUIDE + ": " + cause.getMessage();
  }
}
