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
  private @Nullable String waitFor;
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
  public Json submit(TxOptions options, List<Operation> operations, boolean orderLater, Deadline deadline) {
    NewWork work = failFast ? NewWork.FAILING_FAST : NewWork.TRANSACTION;
    Json decidedBy = Json.object("service", service, "locks", Lock.encode(options.locks), "fail_fast", failFast ? true : null,
        "order_later", orderLater ? true : null);
    Json response;
    try {
      response = assent.send(session, work, options, operations, decidedBy, deadline);
    } catch (OutcomeUnknownException e) { // without its mark, it cannot commit
      id = e.id();
      throw e.rejection != null ? e.rejection
          : new AssentException("transaction " + id + " is rolled back, because it got no mark: " + e.why, null);
    }
    id = response.get("id").string();
    if (response.get("mark").get("sql").string().isEmpty()) {
      throw forced(id);
    }
    prepared = response;
    waitFor = options.waitFor();
    return response;
  }

  @Override
  public void order(Deadline deadline) {
    Json response;
    try {
      response = session.order(Objects.requireNonNull(id), failFast, deadline);
    } catch (NoResponseException e) { // without its mark, it cannot commit
      throw e.rejection != null ? e.rejection
          : new AssentException("transaction " + id + " is rolled back, because its messages were not ordered: " + e.getMessage(), null);
    }
    Transaction transaction = Transaction.of(response);
    if (transaction.isAborted()) {
      throw transaction.toException(AbortedException.Cause.of(response));
    }
    if (transaction.isCommitted()) {
      throw forced(transaction.id());
    }
  }

  /** Only an operator can commit a transaction whose mark has not run. */
  private static OutcomeUnknownException forced(String id) {
    return new OutcomeUnknownException(id, new NoResponseException("it was decided without its local work, which is rolled back"));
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
      return Transaction.of(prepared, "committing");
    }
    try {
      return Transaction.of(session.decide(known, waitFor, deadline));
    } catch (NoResponseException | RuntimeException e) {
      session.postDetached(known, "/commit", Json.object("wait", "none"));
      throw new OutcomeUnknownException(known, e, succeeded ? "; the local COMMIT succeeded, and the operations will follow it"
          : "; the local COMMIT reported an error, and the operations will follow its true outcome");
    }
  }
}
