package io.github.assenttx;

/**
 * The database confirmed the local commit, but the transaction aborted at all other services. A failover has lost the commit, the
 * application writes to a copy of the agent's database, or an operator forced the abort. The local rows may exist, so the work must not be
 * retried, and this is not an {@link AssentException}.
 */
public final class LocalCommitLostException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  private final String id;

  LocalCommitLostException(Transaction aborted) {
    super("the local COMMIT succeeded, but " + aborted.toException(AbortedException.Cause.UNKNOWN).getMessage()
        + "; check the local rows before you repeat the work");
    this.id = aborted.id();
  }

  public String id() {
    return id;
  }
}
