package io.github.assenttx;

/** A request has no definite response: it may have taken effect, or may still do so. */
final class NoResponseException extends Exception {
  private static final long serialVersionUID = 1L;

  NoResponseException(String message) {
    super(message, null, false, false);
  }
}
