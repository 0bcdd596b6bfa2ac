package io.github.assenttx;

import org.jspecify.annotations.Nullable;

/** The transaction is aborted. Its prepared work is rolled back, and its actions are undone. */
public final class AbortedException extends AssentException {
  private static final long serialVersionUID = 1L;

  private final String id;
  private final String reason;
  private final @Nullable String code;
  private final @Nullable String service;
  private final boolean retryable;

  AbortedException(String id, Transaction.Abort abort, @Nullable String code) {
    super("transaction " + id + " is aborted: " + abort.reason() + (abort.service() == null ? "" : " at " + abort.service())
        + ": " + abort.message(), null);
    this.id = id;
    this.reason = abort.reason();
    this.code = code;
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

  /** Returns whether the same work may succeed in a new transaction, as after a conflict. */
  public boolean isRetryable() {
    return retryable;
  }

  /** Returns the service that caused the abort, if one did. */
  public @Nullable String service() {
    return service;
  }
}
