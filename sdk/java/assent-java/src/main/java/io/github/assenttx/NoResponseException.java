package io.github.assenttx;

/** A request has no definite response: it may have taken effect, or may still do so. */
final class NoResponseException extends Exception {
  private static final long serialVersionUID = 1L;

  /** False if every attempt was rejected or could not connect. */
  final boolean maybeAccepted;

  NoResponseException(String message) {
    this(message, true);
  }

  NoResponseException(String message, boolean maybeAccepted) {
    super(message, null, false, false);
    this.maybeAccepted = maybeAccepted;
  }
}
