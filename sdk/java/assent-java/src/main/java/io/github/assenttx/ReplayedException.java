package io.github.assenttx;

/**
 * The work is done: another call with the same {@linkplain TxOptions#idempotencyKey idempotency key} has committed, so this one has no
 * result. It is not a failure, and therefore not an {@link AssentException}.
 */
public final class ReplayedException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  /** The transaction as JSON, which unlike the record is serializable. */
  private final String view;

  ReplayedException(Json view) {
    super("transaction " + view.get("id").string() + " has already committed with the idempotency key " + view.get("idempotency_key"));
    this.view = view.toString();
  }

  /** Returns the transaction that committed. */
  public Transaction transaction() {
    return Transaction.of(Json.parse(view));
  }
}
