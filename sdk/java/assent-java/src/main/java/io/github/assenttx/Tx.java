package io.github.assenttx;

import java.sql.Connection;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * A running transaction. It is valid until the function that received it returns. Other threads may take steps until then.
 *
 * <p>A step throws {@link AbortedException} if the transaction is aborted, and {@link RejectedException} if the step changed nothing. After
 * any other {@link AssentException}, the transaction rolls back even if the function catches it.
 *
 * <p>A step is sent at once, so no savepoint can undo it. A rollback to a savepoint past a step therefore fails the transaction, and so
 * does a step in an inner transaction. That does not apply to {@link #lock}, or to {@link #now} with only shared keys. Any other step
 * also writes to the own branch, so close streaming results and roll back a failed statement first.
 */
public final class Tx {
  /** The request header that names the caller's transaction. */
  public static final String HEADER = "Assent-Transaction";
  /** The request header through which a called service reports that it has written. Its value differs for each request. */
  public static final String CALL_HEADER = "Assent-Call";

  private static final ThreadLocal<Tx> CURRENT = new ThreadLocal<>();

  private final Attempt attempt;
  private final Payloads payloads;
  private final @Nullable LocalWork local;

  Tx(Attempt attempt, Payloads payloads, @Nullable LocalWork local) {
    this.attempt = attempt;
    this.payloads = payloads;
    this.local = local;
  }

  /**
   * Returns the transaction whose function is running on this thread.
   *
   * @throws NoTransactionException if there is none
   */
  public static Tx current() {
    Tx tx = CURRENT.get();
    if (tx == null) {
      throw new NoTransactionException("this thread has no Assent transaction. An annotated method that is called on `this` bypasses its "
          + "proxy, and a transaction does not follow work to another thread");
    }
    return tx;
  }

  /** Returns the transaction whose function is running on this thread, if there is one. */
  public static Optional<Tx> find() {
    return Optional.ofNullable(CURRENT.get());
  }

  static void checkNotNested() {
    if (CURRENT.get() != null) {
      throw new IllegalStateException("this thread is already in transaction " + current().id() + ", and transactions do not nest");
    }
  }

  <T extends @Nullable Object, E extends Throwable> T call(Assent.Work<T, E> work) throws E {
    CURRENT.set(this);
    try {
      return work.call(this);
    } finally {
      CURRENT.remove();
      attempt.close();
    }
  }

  public String id() {
    return attempt.id();
  }

  /**
   * Lets an abort or a passed deadline interrupt the function's thread, to end a wait outside the database. The interrupt is cleared when
   * the function ends. Do not call this if the function uses a shared NIO channel, which an interrupt closes.
   */
  public void interruptOnAbort() {
    attempt.interruptOnAbort();
  }

  /**
   * Returns the headers with which a called service can {@linkplain Assent#join join}. Call this for each request, where you send it. If
   * the service writes, a rollback of the own branch to a savepoint from before that place fails the transaction.
   */
  public Map<String, String> headers() {
    attempt.checkOpen();
    Map<String, String> headers = new HashMap<>(attempt.trace());
    headers.put(HEADER, id());
    List<String> tokens = attempt.beginCall(local);
    if (!tokens.isEmpty()) {
      headers.put(CALL_HEADER, String.join(",", tokens));
    }
    return Map.copyOf(headers);
  }

  /** Returns the connection of the own branch. Work on any other connection is outside the transaction. */
  public Connection db() {
    attempt.checkOpen();
    if (local == null) {
      throw new IllegalStateException("the transaction has no own branch: see Assent.Builder.own");
    }
    return local.handle();
  }

  /**
   * Locks the keys, and adds an operation that runs at the commit, or before the next {@link #now} at the same service.
   *
   * <p>Until then, the own branch, other services and direct reads see the old data. If one of them may use the data later in the
   * transaction, write with {@link #now}.
   */
  public void defer(String service, Object payload, Lock... locks) {
    add(Operation.of(service, payload, locks));
  }

  /**
   * Locks the keys, executes an operation, and returns its result. The service needs an {@code execute} endpoint.
   *
   * <p>The service's deferred operations run first. If the service refuses one of them, this method throws {@link AbortedException}.
   */
  public <T> @Nullable T now(String service, Object payload, Class<T> resultType, Lock... locks) {
    return execute(Operation.of(service, payload, locks), Stream.of(locks).allMatch(lock -> lock.mode() == Lock.Mode.SHARED), resultType);
  }

  /** Runs an action and returns its result. Its undo (compensation) runs if the transaction aborts. */
  public <T> @Nullable T act(String service, String action, Object payload, Class<T> resultType, Lock... locks) {
    return execute(Operation.action(service, action, payload, locks), false, resultType);
  }

  /** Adds an action that runs if the transaction commits, and is retried until it succeeds. */
  public void afterCommit(String service, String action, Object payload) {
    add(Operation.action(service, action, payload).afterCommit());
  }

  /** Adds operations in one step, which acquires all their locks first. */
  public void add(Operation... operations) {
    send(false, operations);
  }

  /**
   * Acquires locks at a service. Without any lock, it sends nothing.
   *
   * <p>Above READ COMMITTED, the own branch has taken its snapshot by now. A new key of its service therefore does not protect its reads,
   * and fails the transaction. Name that key in {@link TxOptions#locking}, or in the annotation.
   */
  public void lock(String service, Lock... locks) {
    lock(Map.of(service, List.of(locks)));
  }

  /** Acquires locks at several services in one step. The map's keys are the services' names. Without any lock, it sends nothing. */
  public void lock(Map<String, ? extends Collection<Lock>> locks) {
    SortedMap<String, List<Lock>> sorted = new TreeMap<>();
    locks.forEach((service, keys) -> sorted.put(service, inStableOrder(keys)));
    if (!sorted.values().stream().allMatch(List::isEmpty)) {
      attempt.lock(sorted);
    }
  }

  /** A set's order can differ between JVMs. A list keeps its order. */
  private static List<Lock> inStableOrder(Collection<Lock> locks) {
    return locks instanceof List<Lock> list ? List.copyOf(list)
        : locks.stream().sorted(Comparator.comparing(Lock::key).thenComparing(Lock::mode)).toList();
  }

  private <T> @Nullable T execute(Operation operation, boolean mayOnlyRead, Class<T> resultType) {
    Json result = send(mayOnlyRead, operation.with("when", "now")).get(0);
    try {
      return payloads.decode(result, resultType);
    } catch (RuntimeException e) {
      throw attempt.poison("its result is not a " + resultType.getName() + ": " + e.getMessage());
    }
  }

  private List<Json> send(boolean mayOnlyRead, Operation... operations) {
    List<Json> encoded = Stream.of(operations).map(operation -> operation.encode(payloads)).toList();
    return attempt.add(encoded, mayOnlyRead, local);
  }
}
