package io.github.assenttx;

import java.time.Instant;
import org.jspecify.annotations.Nullable;

/**
 * What became of the transactions with an idempotency key.
 *
 * @param transaction the one that the state describes, unless there is no record
 * @param refusalCode the code with which a service has refused that transaction, if it gave one
 * @param knownSince the keys of transactions that ended before this may be forgotten
 */
public record KeyOutcome(State state, @Nullable Transaction transaction, @Nullable String refusalCode, Instant knownSince) {
  /** The state of a key. */
  public enum State {
    /** A transaction with the key has committed. */
    COMMITTED,
    /** Every known attempt has aborted, and the key is free. */
    ABORTED,
    /** Part of the work may have taken effect, so a person must look. */
    HAZARD,
    /** There was no attempt since {@link KeyOutcome#knownSince}. Keys expire, so the work may have been done earlier. */
    NO_RECORD,
    /** The coordinator reported a state that this version does not know. */
    UNKNOWN
  }

  static KeyOutcome of(Json view) {
    State state = switch (view.get("state").string()) {
      case "committed" -> State.COMMITTED;
      case "aborted" -> State.ABORTED;
      case "hazard" -> State.HAZARD;
      case "no_record" -> State.NO_RECORD;
      default -> State.UNKNOWN;
    };
    Json transaction = view.get("transaction");
    Instant knownSince = Instant.parse(view.get("known_since").string());
    String code = AbortedException.Cause.of(transaction).code();
    return new KeyOutcome(state, transaction.isNull() ? null : Transaction.of(transaction), code, knownSince);
  }
}
