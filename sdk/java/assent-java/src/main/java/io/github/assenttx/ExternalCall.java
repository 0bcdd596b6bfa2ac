package io.github.assenttx;

import org.jspecify.annotations.Nullable;

/** The context of an external action or its undo. There is no local transaction, and the same call may arrive again, even concurrently. */
public final class ExternalCall {
  private final Call call;
  private final String phase;

  ExternalCall(Call call, String phase) {
    this.call = call;
    this.phase = phase;
  }

  /** Returns the key to pass to the provider. It is the same for all retries, and differs between the action and its undo. */
  public String idempotencyKey() {
    return call.key() + "/" + phase;
  }

  /** Returns the idempotency key of the action, by which an undo can find its effect. */
  public String actionKey() {
    return call.key() + "/do";
  }

  public String transactionId() {
    return call.transactionId();
  }

  /** See {@link Call#fencingToken}. */
  public String fencingToken() {
    return call.fencingToken();
  }

  /** In an undo, returns the result of the action, or null if the coordinator has none. */
  public <T> @Nullable T result(Class<T> type) {
    return call.result(type);
  }
}
