package io.github.assenttx;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** Options of a transaction. Instances are immutable: each method returns a modified copy. */
public final class TxOptions {
  /** What a default deadline adds for retries and a failover. */
  private static final Duration MARGIN = Duration.ofSeconds(10);

  @Nullable String id;
  @Nullable String idempotencyKey;
  @Nullable Duration timeout;
  @Nullable Duration deadline;
  Duration idleTimeout = Duration.ofSeconds(10);
  int tries = 10;
  Map<String, String> labels = Map.of();
  List<Lock> locks = List.of();
  boolean lockAtBegin;
  boolean own = true;
  boolean decided;
  Database.@Nullable Isolation isolation;
  BooleanSupplier repeatable = () -> true;

  private TxOptions() {}

  public static TxOptions defaults() {
    return new TxOptions();
  }

  /** Returns the defaults, with the locks of the own branch or local commit. An own branch without locks locks its whole service. */
  public static TxOptions locking(Lock... locks) {
    return defaults().with(o -> o.locks = List.of(locks));
  }

  /**
   * Acquires the own branch's locks in the request that begins the transaction, which saves a request and a write to the log. The call then
   * takes its connection before that request. A join cannot use this option.
   */
  public TxOptions lockAtBegin() {
    return with(o -> o.lockAtBegin = true);
  }

  /** Sets the id of a submission, from {@link Assent#newId}. Submissions with the same id are executed once. */
  public TxOptions id(String value) {
    return with(o -> o.id = Ids.check(value));
  }

  /**
   * Lets only one of the caller's transactions with this key commit. The key has 1 to 255 bytes, such as {@code order/4711}, and takes the
   * place of an {@link #id}. A duplicate waits for that transaction, and then throws {@link ReplayedException}, or is rejected with
   * IDEMPOTENCY_KEY_IN_USE if it stays open. After an {@link OutcomeUnknownException}, repeat the call instead of looking up its id.
   */
  public TxOptions idempotencyKey(String value) {
    return with(o -> o.idempotencyKey = IdempotencyKeys.check(value));
  }

  /**
   * Sets the time until the decision. By default, a submission gets 10 seconds plus the timeouts of its undoable actions, and a function
   * gets a minute for each try. While one of its services is down, {@link Assent#submit} can wait before its transaction begins.
   */
  public TxOptions timeout(Duration value) {
    return with(o -> o.timeout = positive(value));
  }

  /** Sets how long the coordinator waits for a client that has died. The default is 10 seconds. */
  public TxOptions idleTimeout(Duration value) {
    return with(o -> o.idleTimeout = positive(value));
  }

  /**
   * Sets when the client gives up, over all tries. By default, each try gets its timeout plus 10 seconds, and {@link Assent#submit} also
   * gets the time that it may wait for a service that is down.
   */
  public TxOptions deadline(Duration value) {
    return with(o -> o.deadline = positive(value));
  }

  /** Sets how often the function may run. The default is 10. */
  public TxOptions tries(int value) {
    if (value < 1) {
      throw new IllegalArgumentException("tries must be at least 1");
    }
    return with(o -> o.tries = value);
  }

  /** Runs the function again after a conflict only if the condition holds. Otherwise the caller gets the {@link AbortedException}. */
  public TxOptions retryIf(BooleanSupplier condition) {
    return with(o -> o.repeatable = Objects.requireNonNull(condition, "condition"));
  }

  /** Sets the isolation level of an own branch, or of {@link Assent#reserveFirst}. The default is that of its {@link Database} or pool. */
  public TxOptions isolation(Database.Isolation level) {
    return with(o -> o.isolation = level);
  }

  /** Adds a label, by which the transaction can be found. */
  public TxOptions label(String name, String value) {
    Map<String, String> more = new TreeMap<>(labels);
    more.put(name, Objects.requireNonNull(value, name));
    return with(o -> o.labels = more);
  }

  /** Runs the function without an own branch, although the client has a database. */
  public TxOptions withoutOwnBranch() {
    return with(o -> o.own = false);
  }

  /**
   * Returns as soon as the commit is decided. By default, a call waits up to a second for all services to apply the commit, so that its
   * caller can read the writes. An own branch with after-commit hooks still waits for its agent.
   */
  public TxOptions decided() {
    return with(o -> o.decided = true);
  }

  @Nullable Map<String, String> labelsOrNull() {
    return labels.isEmpty() ? null : labels;
  }

  /** Returns the value of {@code wait} in the request that finds the transaction committed. */
  @Nullable String waitFor() {
    return decided ? "decided" : null;
  }

  /** Returns the deadline of a try that begins now. */
  Deadline nextDeadline(Duration defaultTimeout) {
    return Deadline.after(deadline != null ? deadline : (timeout == null ? defaultTimeout : timeout).plus(MARGIN));
  }

  /** Returns the deadline of a one-shot transaction, which may wait for up to its timeout before that timeout begins. */
  Deadline oneShotDeadline() {
    Duration allowed = timeout == null ? Assent.SUBMIT_TIMEOUT : timeout;
    return following(Deadline.after(deadline != null ? deadline : allowed.multipliedBy(2).plus(MARGIN)));
  }

  /** Returns the deadline of a local commit's submission. A framework's default applies unless these options have a deadline. */
  Deadline submissionDeadline(@Nullable Duration fallback) {
    return deadline == null && fallback != null ? Deadline.after(fallback) : following(nextDeadline(Assent.SUBMIT_TIMEOUT));
  }

  /** Lets a submission's deadline grow with its timeout, unless the application has chosen either. */
  private Deadline following(Deadline end) {
    return deadline == null && timeout == null ? end.assuming(Assent.SUBMIT_TIMEOUT) : end;
  }

  static Duration positive(Duration value) {
    if (value.toMillis() <= 0) {
      throw new IllegalArgumentException("the duration must be at least a millisecond: " + value);
    }
    return value;
  }

  private TxOptions with(Consumer<TxOptions> change) {
    TxOptions copy = new TxOptions();
    copy.id = id;
    copy.idempotencyKey = idempotencyKey;
    copy.timeout = timeout;
    copy.deadline = deadline;
    copy.idleTimeout = idleTimeout;
    copy.tries = tries;
    copy.labels = labels;
    copy.locks = locks;
    copy.lockAtBegin = lockAtBegin;
    copy.own = own;
    copy.decided = decided;
    copy.isolation = isolation;
    copy.repeatable = repeatable;
    change.accept(copy);
    return copy;
  }
}
