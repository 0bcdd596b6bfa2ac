package io.github.assenttx;

/** The transaction may have committed. Look it up with {@link Assent#get}; do not repeat its work under another id. */
public final class OutcomeUnknownException extends AssentException {
  private static final long serialVersionUID = 1L;

  private final String id;

  // The cause is only text, because a RejectedException among the causes would suggest that nothing has changed.
  OutcomeUnknownException(String id, Exception cause) {
    super("the outcome of transaction " + id + " is unknown: " + cause.getMessage(), null);
    this.id = id;
  }

  public String id() {
    return id;
  }
}
