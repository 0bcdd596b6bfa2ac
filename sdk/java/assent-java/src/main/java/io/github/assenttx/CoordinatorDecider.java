package io.github.assenttx;

import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/** The requests of one local commit. */
final class CoordinatorDecider implements Decider {
  private final Assent assent;
  private final Session session;
  private final String service;
  private final boolean failFast;
  private final @Nullable BackgroundChecks background;
  private Json prepared = Json.NULL;
  /** Set once the coordinator may be waiting for this commit. */
  private @Nullable String id;

  CoordinatorDecider(Assent assent, String service, boolean failFast, @Nullable BackgroundChecks background) {
    this.assent = assent;
    this.session = assent.session(null);
    this.service = service;
    this.failFast = failFast;
    this.background = background;
  }

  @Override
  public Json submit(TxOptions options, List<Operation> operations, Deadline deadline) {
    Json response;
    try {
      response = send(options, operations, deadline);
    } catch (OutcomeUnknownException e) { // without its mark, it cannot commit
      id = e.id();
      throw e.rejection != null ? e.rejection
          : new AssentException("transaction " + id + " is rolled back, because it got no mark: " + e.why, null);
    }
    id = response.get("id").string();
    if (response.get("mark").get("sql").string().isEmpty()) { // only an operator can force that
      throw new OutcomeUnknownException(id, new NoResponseException("it was decided without its local work, which is rolled back"));
    }
    prepared = response;
    return response;
  }

  private Json send(TxOptions options, List<Operation> operations, Deadline deadline) {
    Json plain = Json.object("service", service, "locks", Lock.encode(options.locks, null));
    if (!failFast) {
      return assent.send(session, NewWork.TRANSACTION, options, operations, plain, deadline);
    }
    try {
      Json hurried = Json.object("service", service, "locks", Lock.encode(options.locks, null), "fail_fast", true);
      return assent.send(session, NewWork.FAILING_FAST, options, operations, hurried, deadline);
    } catch (RejectedException e) {
      if (!e.reason().equals("UNKNOWN_FIELD")) {
        throw e;
      }
      return assent.send(session, NewWork.FAILING_FAST, options, operations, plain, deadline); // an older node
    }
  }

  @Override
  public void release() {
    if (id != null) {
      session.postDetached(id, "/rollback", Json.object());
    }
  }

  @Override
  public Transaction check(boolean succeeded, Deadline deadline) {
    String known = Objects.requireNonNull(id);
    if (succeeded && background != null && background.start(session, known)) {
      Transaction ready = Transaction.of(prepared);
      return new Transaction(known, "committing", null, ready.branches(), ready.labels(), ready.hazard());
    }
    try {
      return Transaction.of(session.decide(known, "/v1/transactions/" + known + "/commit", Json.object(), deadline));
    } catch (NoResponseException | RuntimeException e) {
      session.postDetached(known, "/commit", Json.object("wait", "none"));
      throw new OutcomeUnknownException(known, e, succeeded ? "; the local COMMIT succeeded, and the operations will follow it"
          : "; the local COMMIT reported an error, and the operations will follow its true outcome");
    }
  }
}
