package io.github.assenttx;

import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * Takes the place of the coordinator in a unit test: see {@link Assent.Builder#recorder}. The local work really commits, but its operations
 * are only recorded.
 */
public final class Recorder {
  private final Instant createdAt = Instant.now();
  private final List<Submission> submissions = new ArrayList<>();
  private final Map<String, Json> holders = new HashMap<>();
  private final Set<String> omitted = new HashSet<>();
  private Function<Operation, @Nullable Object> results = operation -> null;
  private @Nullable Function<String, AbortedException> refusal;

  /**
   * What a local commit would have submitted.
   *
   * @param service the deciding service
   */
  public record Submission(String service, List<Operation> operations, @Nullable String idempotencyKey, Map<String, String> labels) {}

  /** Returns a recorder without submissions. */
  public Recorder() {}

  /** Returns the submissions of the local transactions that have committed, in order. */
  public synchronized List<Submission> submissions() {
    return List.copyOf(submissions);
  }

  /** Sets the source of each operation's result, for callbacks and functions that get them. By default, all results are null. */
  public synchronized void results(Function<Operation, @Nullable Object> resultOf) {
    results = resultOf;
  }

  /** Makes the next submission's response lack the results of the service. */
  public synchronized void omitNextResults(String service) {
    omitted.add(service);
  }

  /** Makes the next submission abort as if the service had refused its first operation. */
  public synchronized void refuseNext(String service, Refusal reason) {
    refuseNext(service, 0, reason);
  }

  /** Makes the next submission abort as if the service had refused its operation at this position. */
  public synchronized void refuseNext(String service, int position, Refusal reason) {
    Transaction.Abort abort = new Transaction.Abort("VOTED_NO", String.valueOf(reason.getMessage()), service, reason.isRetryable());
    AbortedException.Cause cause = new AbortedException.Cause(reason.refusalCode(), reason.isRetryable() ? null : position);
    refusal = id -> new AbortedException(id, abort, cause);
  }

  /** Returns the transaction as the coordinator would report it. There, a service's operations share a branch. */
  synchronized Json prepare(String id, Submission submission, Payloads payloads) {
    Json holder = holders.get(submission.idempotencyKey);
    if (holder != null) {
      throw new ReplayedException(holder);
    }
    Function<String, AbortedException> abort = refusal;
    refusal = null;
    Set<String> lacking = Set.copyOf(omitted);
    omitted.clear();
    if (abort != null) {
      throw abort.apply(id);
    }
    Map<Object, List<Operation>> groups = new LinkedHashMap<>();
    for (Operation operation : submission.operations) {
      groups.computeIfAbsent(operation.actionName() == null ? operation.service() : operation, key -> new ArrayList<>()).add(operation);
    }
    List<Json> branches = groups.values().stream().map(group -> {
      String service = group.getFirst().service();
      List<Json> values = group.stream().map(operation -> payloads.encode(results.apply(operation))).toList();
      return lacking.contains(service) ? Json.object("service", service, "state", "prepared", "results_omitted", true)
          : Json.object("service", service, "state", "prepared", "results", values);
    }).toList();
    return Json.object("id", id, "state", "preparing", "branches", branches, "labels", submission.labels);
  }

  synchronized Transaction commit(Submission submission, Json prepared) {
    Json committed = Json.object("id", prepared.get("id"), "state", "committed", "branches", prepared.get("branches"),
        "labels", submission.labels, "idempotency_key", submission.idempotencyKey);
    submissions.add(submission);
    if (submission.idempotencyKey != null) {
      holders.put(submission.idempotencyKey, committed);
    }
    return Transaction.of(committed);
  }

  synchronized KeyOutcome outcome(String key) {
    Json holder = holders.get(key);
    return holder == null ? new KeyOutcome(KeyOutcome.State.NO_RECORD, null, null, createdAt)
        : new KeyOutcome(KeyOutcome.State.COMMITTED, Transaction.of(holder), null, createdAt);
  }
}
