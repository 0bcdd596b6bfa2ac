package io.github.assenttx;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/** Work for one service: a prepared operation, or an action. Instances are immutable. */
public final class Operation {
  private final Map<String, Object> fields;
  private final Object payload;

  private Operation(Map<String, Object> fields, Object payload) {
    this.fields = fields;
    this.payload = Objects.requireNonNull(payload, "payload");
  }

  /** Returns a prepared operation. Without locks, it takes those that the service has declared, or else locks the whole service. */
  public static Operation of(String service, Object payload, Lock... locks) {
    return new Operation(Map.of("service", service), payload).with("locks", Lock.encode(List.of(locks)));
  }

  /** Returns an action. It runs before the decision if it has an undo, and otherwise after the commit. */
  public static Operation action(String service, String action, Object payload, Lock... locks) {
    return of(service, payload, locks).with("action", action);
  }

  /** Runs the action after the commit, even if it has an undo. */
  public Operation afterCommit() {
    return with("when", "after_commit");
  }

  /** Runs the action after the commit, and after earlier ones with the same order key. */
  public Operation inOrder(String key) {
    return afterCommit().with("order", Objects.requireNonNull(key, "key"));
  }

  /** Runs the action this long after the commit. */
  public Operation delayed(Duration delay) {
    return afterCommit().with("delay", delay);
  }

  public String service() {
    return String.valueOf(fields.get("service"));
  }

  /** Returns null for a prepared operation. */
  public @Nullable String actionName() {
    return (String) fields.get("action");
  }

  /** Returns the payload. Once the operation has been added to a transaction, that is its {@link Json}. */
  public Object payload() {
    return payload;
  }

  /** Returns whether the operation is known to run only after the commit. */
  boolean isMessage() {
    return "after_commit".equals(fields.get("when"));
  }

  Operation with(String field, @Nullable Object value) {
    if (value == null) {
      return this;
    }
    Map<String, Object> copy = new TreeMap<>(fields);
    copy.put(field, value);
    return new Operation(copy, payload);
  }

  Operation withEncodedPayload(Payloads payloads) {
    return new Operation(fields, payloads.encode(payload));
  }

  /** Like {@link #encode}, but independent of the order of a map, which can differ between JVMs. Exact text stays as it is. */
  Json encodeSorted(Payloads payloads) {
    return payload instanceof Json ? encode(payloads) : encode(payloads).sorted();
  }

  Json encode(Payloads payloads) {
    return Json.of(with("payload", payloads.encode(payload)).fields);
  }
}
