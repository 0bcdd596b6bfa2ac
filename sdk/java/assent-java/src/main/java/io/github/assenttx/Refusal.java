package io.github.assenttx;

import java.util.Objects;

/** Thrown by an operation to vote no, or by an action to refuse. The client sees the reason. */
public class Refusal extends RuntimeException {
  private static final long serialVersionUID = 1L;

  private final boolean retryable;

  public Refusal(String reason) {
    this(reason, false);
  }

  /** With {@code retryable}, the client runs its transaction again. */
  public Refusal(String reason, boolean retryable) {
    super(Objects.requireNonNull(reason, "reason"));
    this.retryable = retryable;
  }

  public boolean isRetryable() {
    return retryable;
  }
}
