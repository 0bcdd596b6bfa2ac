package io.github.assenttx.spring;

import io.github.assenttx.Operation;
import io.github.assenttx.TxOptions;
import java.util.List;

/**
 * Adds the work of other services to a plain {@code @Transactional}, whose commit then decides all of it. This bean exists if
 * {@code assent.decided-by} names the agent on the application's database.
 */
public class LocalCommits {
  LocalCommits() {}

  /**
   * Adds operations to the current transaction. They are encoded now and submitted just before it commits, so the outermost transactional
   * method throws their errors, as {@link io.github.assenttx.Assent#commit} does.
   *
   * @throws IllegalStateException if there is no such transaction
   */
  public void add(Operation... operations) {
    PendingCommit.current().add(List.of(operations));
  }

  /** Also sets the idempotency key, labels, locks and timeouts, which a transaction can do once. */
  public void add(TxOptions options, Operation... operations) {
    PendingCommit.current().setOptions(options);
    add(operations);
  }
}
