package io.github.assenttx;

import java.util.List;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/** The coordinator's view of a transaction. States are strings, because later versions may add some. */
public record Transaction(String id, String state, @Nullable Abort abort, List<Branch> branches, Map<String, String> labels,
    boolean hazard) {
  /**
   * Why a transaction aborted.
   *
   * @param retry whether the same work may succeed in a new transaction
   */
  public record Abort(String reason, String message, @Nullable String service, boolean retry) {}

  /** The part of a transaction at one service, or one action. {@code results} are best effort. */
  public record Branch(String service, String state, String when, List<Json> results) {
    boolean awaitsUndo() {
      return when.equals("before_commit") && !Set.of("undone", "refused", "not_contacted", "dropped").contains(state);
    }
  }

  public boolean isCommitted() {
    return state.equals("committing") || state.equals("committed");
  }

  public boolean isAborted() {
    return isAborted(state);
  }

  static boolean isAborted(String state) {
    return state.equals("aborting") || state.equals("aborted");
  }

  static boolean isDecided(Json view) {
    String state = view.get("state").string();
    return isAborted(state) || state.equals("committing") || state.equals("committed");
  }

  boolean hasBranch(String service, String branchState) {
    return branches.stream().anyMatch(branch -> branch.service.equals(service) && branch.state.equals(branchState));
  }

  AbortedException toException(AbortedException.Cause cause) {
    return new AbortedException(id, abort == null ? new Abort("", "", null, false) : abort, cause);
  }

  static Transaction of(Json view) {
    Json why = view.get("abort");
    Abort abort = why.isNull() ? null : new Abort(why.get("reason").string(), why.get("message").string(),
        why.get("service").isNull() ? null : why.get("service").string(), why.get("retry").isTrue());
    List<Branch> branches = view.get("branches").elements().stream()
        .map(b -> new Branch(b.get("service").string(), b.get("state").string(), b.get("when").string(),
            b.get("result").isNull() ? List.copyOf(b.get("results").elements()) : List.of(b.get("result"))))
        .toList();
    boolean hazard = view.get("hazard").isTrue() || view.get("restored").isTrue()
        || branches.stream().anyMatch(b -> b.state.equals("hazard"));
    return new Transaction(view.get("id").string(), view.get("state").string(), abort, branches, view.get("labels").strings(), hazard);
  }
}
