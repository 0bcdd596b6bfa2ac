package io.github.assenttx;

/** The code needs a transaction, but the thread or the request has none. */
public final class NoTransactionException extends IllegalStateException {
  private static final long serialVersionUID = 1L;

  NoTransactionException(String message) {
    super(message);
  }
}
