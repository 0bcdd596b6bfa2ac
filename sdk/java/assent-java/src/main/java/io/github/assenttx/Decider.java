package io.github.assenttx;

import java.util.List;

/** The other side of one local commit: the coordinator, or a test's {@link Recorder}. */
interface Decider {
  /**
   * Returns the transaction once its operations are ready, with its mark if it needs one.
   *
   * @param orderLater whether the local transaction has yet to lock the rows that determine the order of its messages
   */
  Json submit(TxOptions options, List<Operation> operations, boolean orderLater, Deadline deadline);

  /** Gives the messages their place in the order queues, if the submission has left that open. The mark may run only after this returns. */
  void order(Deadline deadline);

  /** Follows a local rollback. */
  void release();

  /**
   * Follows the COMMIT, and returns the decided transaction.
   *
   * @param succeeded whether the database has confirmed the COMMIT, which may have taken effect either way
   */
  Transaction check(boolean succeeded, Deadline deadline);
}
