package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import org.jspecify.annotations.Nullable;

/** A transaction in the application's database. Implement this to let a framework manage the transactions of a {@link Database}. */
public interface LocalTransaction {
  /** Begins local transactions. */
  @FunctionalInterface
  interface Factory {
    LocalTransaction begin() throws SQLException;
  }

  /** How a local transaction ends. */
  enum End {
    /** Commit the work. */
    COMMIT,
    /** Discard the work, or whatever is left of it. */
    ROLLBACK,
    /** The work was prepared, and has been committed since. Nothing more may be written. */
    COMMITTED,
    /** The work may be prepared, and its outcome is not known. Rolling back the connection does not affect it. */
    IN_DOUBT
  }

  /** Returns the transaction's connection, which is not in autocommit mode. */
  Connection connection();

  /**
   * Sends all buffered writes to the database, and fails if the transaction must not commit.
   *
   * @param hooksCanRun false if this process will not learn of the commit, so that a hook that waits for it is an error
   */
  default void flush(boolean hooksCanRun) throws SQLException {}

  /** Returns whether the calling thread now works in another local transaction, which commits by itself. A step there is refused. */
  default boolean isSuspended() {
    return false;
  }

  /** If the calling thread now works in another local transaction, arranges for a task to run when that one rolls back. */
  default void onInnerRollback(Runnable task) {}

  /** Returns the framework's exception for an error at the prepare, or null to have it reported as an {@link AssentException}. */
  default @Nullable RuntimeException translate(SQLException error) {
    return null;
  }

  /** Returns whether the transaction should stay open from the prepare until the decision, so that its hooks can run. */
  default boolean awaitsDecision() {
    return false;
  }

  /** Returns whether {@link End#COMMITTED} runs hooks, so that it must wait until other connections can see the work. */
  default boolean hasHooks() {
    return awaitsDecision();
  }

  /** Ends the transaction and releases its connection, even if it throws. It is called exactly once. */
  void end(End how) throws SQLException;
}
