package io.github.assenttx;

import org.jspecify.annotations.Nullable;

/** A request has no definite response: it may have taken effect, or may still do so. */
final class NoResponseException extends Exception {
  private static final long serialVersionUID = 1L;

  /** False if every attempt was rejected or could not connect. */
  final boolean maybeAccepted;
  /** Why a request that fails fast was given up. */
  final @Nullable RejectedException rejection;

  NoResponseException(String message) {
    this(message, true);
  }

  NoResponseException(String message, boolean maybeAccepted) {
    super(message, null, false, false);
    this.maybeAccepted = maybeAccepted;
    this.rejection = null;
  }

  NoResponseException(RejectedException rejection) {
    super(rejection.getMessage(), null, false, false);
    this.maybeAccepted = true;
    this.rejection = rejection;
  }
}
