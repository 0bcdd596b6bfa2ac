package io.github.assenttx;

import org.jspecify.annotations.Nullable;

/**
 * A failure of the coordinator, the network or the database. Unless it is an {@link OutcomeUnknownException}, the call that threw it has
 * not committed anything.
 */
public sealed class AssentException extends RuntimeException permits AbortedException, RejectedException, OutcomeUnknownException {
  private static final long serialVersionUID = 1L;

  AssentException(String message, @Nullable Throwable cause) {
    super(message, cause);
  }
}
