package io.github.assenttx;

import org.jspecify.annotations.Nullable;

/**
 * The program read results that the coordinator's response lacks. The transaction may have committed, so this is not an
 * {@link AssentException}.
 */
public final class ResultsOmittedException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  private final String id;
  private final @Nullable String service;
  private final boolean committed;

  ResultsOmittedException(String id, @Nullable String service, boolean committed) {
    super(message(id, service == null ? "its branches and their results" : "the results of \"" + service + "\"", committed));
    this.id = id;
    this.service = service;
    this.committed = committed;
  }

  private static String message(String id, String what, boolean committed) {
    return committed
        ? "transaction %s has committed, but the response lacks %s: read them from the service, and do not repeat the work"
            .formatted(id, what)
        : "the response for transaction %s lacks %s".formatted(id, what);
  }

  /** Returns the transaction's id. */
  public String id() {
    return id;
  }

  /** Returns the service whose results are missing, or null if the response lacks all branches. */
  public @Nullable String service() {
    return service;
  }

  /** If true, read the results from the service, and do not repeat the work. If false, the response was sent before the decision. */
  public boolean committed() {
    return committed;
  }
}
