package io.github.assenttx;

import java.sql.Connection;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/** The context in which a participant's operation, action or undo runs. */
public final class Call {
  /** Null behind an {@link ExternalCall}, which offers no connection. */
  private final @Nullable LocalWork local;
  private final String key;
  private final String token;
  private final Json result;
  private final Payloads payloads;

  Call(@Nullable LocalWork local, String key, String token, Json result, Payloads payloads) {
    this.local = local;
    this.key = key;
    this.token = token;
    this.result = result;
    this.payloads = payloads;
  }

  /** Returns the connection of the branch. Work on any other connection is outside the transaction. */
  public Connection db() {
    return Objects.requireNonNull(local).handle();
  }

  public String transactionId() {
    return key.substring(0, key.indexOf('/'));
  }

  /** Returns {@code TRANSACTION/BRANCH}, which is the same for an action, its undo and all their retries. */
  public String key() {
    return key;
  }

  /** Returns the fencing token, which may be empty. It rises from one message of an order key to the next. */
  public String fencingToken() {
    return token;
  }

  /** In an undo, returns the result of the action. */
  public <T> @Nullable T result(Class<T> type) {
    return payloads.decode(result, type);
  }
}
