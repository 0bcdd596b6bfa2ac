package io.github.assenttx;

import org.jspecify.annotations.Nullable;

/** The transaction is aborted. Its prepared work is rolled back, and its actions are undone. */
public final class AbortedException extends AssentException {
  private static final long serialVersionUID = 1L;

  private final String id;
  private final String reason;
  private final @Nullable String code;
  private final @Nullable Integer position;
  private final @Nullable String service;
  private final boolean retryable;

  /** The details of a refusal. They are no components of {@link Transaction.Abort}, because further ones would break record patterns. */
  record Cause(@Nullable String code, @Nullable Integer position) {
    static final Cause UNKNOWN = new Cause(null, null);

    static Cause of(Json view) {
      Json code = view.get("abort").get("code");
      Json position = view.get("abort").get("position");
      return new Cause(code.isNull() ? null : code.string(), position.isNull() ? null : Integer.valueOf(position.string()));
    }
  }

  AbortedException(String id, Transaction.Abort abort, Cause cause) {
    this(id, abort, cause, null);
  }

  AbortedException(String id, Transaction.Abort abort, Cause cause, @Nullable Throwable failure) {
    super("transaction " + id + " is aborted: " + abort.reason() + (abort.service() == null ? "" : " at " + abort.service())
        + ": " + abort.message(), failure);
    this.id = id;
    this.reason = abort.reason();
    this.code = cause.code();
    this.position = cause.position();
    this.service = abort.service();
    this.retryable = abort.retry();
  }

  public String id() {
    return id;
  }

  /** Returns the stable reason, such as {@code VOTED_NO}. */
  public String reason() {
    return reason;
  }

  /** Returns the refusing service's own stable code, such as {@code insufficient}, if it gave one. */
  public @Nullable String code() {
    return code;
  }

  /**
   * Returns which of the transaction's operations at {@link #service} was refused, counting from 0, if that is known.
   * With {@code ACTION_REFUSED} it counts that service's actions, and otherwise its other operations.
   */
  public @Nullable Integer position() {
    return position;
  }

  /** Returns whether the same work may succeed in a new transaction, as after a conflict. */
  public boolean isRetryable() {
    return retryable;
  }

  /** Returns the service that caused the abort, if one did. */
  public @Nullable String service() {
    return service;
  }
}
