package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeParseException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * A submission whose operations are ready before its local transaction begins. Applications use {@link Assent#reserveFirst} instead.
 *
 * <pre>
 * permit, submit --- begin --- the function, and the steps of {@link LocalCommit}
 *                      |
 *                      +-- fails: close
 * </pre>
 */
public final class ReservedCommit implements AutoCloseable {
  private static final String LIMIT_SETTING = "reserveFirstLimit (assent.reserve-first-limit in Spring)";

  private final String service;
  private final Decider decider;
  private final ReserveFirstLimit.Permit permit;
  private final TxOptions options;
  private final Function<Connection, LocalCommit> localCommit;
  private final Json response;
  private final Duration allowed;
  private final Deadline connectBy;
  private final Deadline expiry;
  /** Set once a {@link LocalCommit} is responsible for the submission, or the submission is canceled. */
  private boolean done;
  private @Nullable Expiry timeLimit;

  /** The application's function, with its arguments. It may have two kinds of checked exception. */
  @FunctionalInterface
  public interface Code<T extends @Nullable Object, E extends Throwable, F extends Throwable> {
    T call() throws E, F;
  }

  /** Takes a connection, and begins the local transaction on the calling thread. */
  @FunctionalInterface
  public interface Connector {
    /** Returns the transaction's connection. Without a level, the connection's default applies. */
    Connection begin(Database.@Nullable Isolation level) throws SQLException;
  }

  /** Waits for a permit, and submits. */
  ReservedCommit(String service, Decider decider, ReserveFirstLimit limit, TxOptions options, List<Operation> operations,
      Deadline deadline, Function<Connection, LocalCommit> localCommit) {
    ReserveFirstLimit.Permit acquired = limit.acquire(deadline);
    if (acquired == null) {
      throw notSubmitted();
    }
    this.service = service;
    this.decider = decider;
    this.permit = acquired;
    this.options = options;
    this.localCommit = localCommit;
    try {
      // Any action may have an order key, because the coordinator derives one from the key of a Kafka record.
      response = decider.submit(options, operations, operations.stream().anyMatch(operation -> operation.actionName() != null), deadline);
    } catch (Throwable failure) {
      close();
      throw failure;
    }
    permit.reserved();
    allowed = timeForMark(response, options.idleTimeout);
    expiry = Deadline.after(allowed);
    // The last quarter is for the function. Otherwise an overloaded pool would give each connection to a call that is about to expire.
    connectBy = deadline.orEarlier(Deadline.after(allowed.multipliedBy(3).dividedBy(4)));
  }

  /** Returns the time until the coordinator runs the check by itself. It does so at the idle timeout, or earlier at the timeout. */
  static Duration timeForMark(Json response, Duration idleTimeout) {
    try {
      Duration used = Duration.between(Instant.parse(response.get("began_at").string()), Instant.parse(response.get("ready_at").string()));
      Duration timeout = response.get("timeout").duration();
      return timeout != null && timeout.minus(used).compareTo(idleTimeout) < 0 ? timeout.minus(used) : idleTimeout;
    } catch (DateTimeParseException e) { // a recorder reports no times
      return idleTimeout;
    }
  }

  /** Rejects a call that could not commit, before it submits anything. */
  static void check(TxOptions options, List<Operation> operations) {
    if (Operations.find() != null || Tx.find().isPresent()) {
      throw new IllegalStateException("reserveFirst begins its own transaction, so it cannot run inside another: call it first, or add the "
          + "operations to the open transaction with Operations.add or Tx.defer");
    }
    if (options.id != null) {
      throw new IllegalArgumentException("a local commit takes no id: use an idempotency key");
    }
    if (operations.isEmpty()) {
      throw new IllegalArgumentException("reserveFirst needs at least one operation: without any, use a plain transaction");
    }
  }

  private static AssentException notSubmitted() {
    if (Thread.currentThread().isInterrupted()) {
      return new AssentException("nothing was submitted, because the thread was interrupted", null);
    }
    return new RejectedException("OVERLOADED", "nothing was submitted, because earlier calls that reserve first were still waiting for "
        + "connections at the deadline",
        Map.of("cause", "reserve_first_limit", "hint", "retry later, or check the pool and " + LIMIT_SETTING));
  }

  /** Returns the transaction, with the results of its operations. */
  public Transaction transaction() {
    return Transaction.of(response);
  }

  /**
   * Begins the local transaction, and returns the remaining steps. Its {@link LocalCommit#markAdded} only writes the mark. The wait for a
   * connection is interrupted when the time has passed. If this method throws, roll back whatever the connector has begun.
   */
  public LocalCommit begin(Connector connector) throws SQLException {
    if (done) {
      throw new IllegalStateException("a submission has only one local transaction");
    }
    Connection connection;
    try {
      connection = connectInTime(connector);
      permit.connected(allowed);
    } finally {
      permit.close();
    }
    LocalCommit local = localCommit.apply(connection);
    local.adopt(ReservedMark.begin(connection, response, options, expiry));
    timeLimit = new Expiry(connection, service, response, options);
    done = true;
    return local;
  }

  /**
   * Calls the function after {@link #begin}, and closes its connection if it still runs a second after the allowed time.
   *
   * @throws AbortedException with IDLE_TIMEOUT, when such a function returns or fails with an SQL error
   */
  public <T extends @Nullable Object, E extends Throwable, F extends Throwable> T callInTime(Code<T, E, F> function) throws E, F {
    return Objects.requireNonNull(timeLimit, "begin must come first").call(expiry, function);
  }

  private Connection connectInTime(Connector connector) throws SQLException {
    if (connectBy.hasPassed()) {
      throw noConnection(null);
    }
    Connection connection = null;
    Exception cause = null;
    Watchdog watchdog = new Watchdog(connectBy, () -> false);
    try {
      connection = connector.begin(options.isolation);
      connection.getMetaData(); // which makes a lazy connection wait for its pool now
    } catch (SQLException | RuntimeException e) {
      if (!connectBy.hasPassed()) {
        throw e;
      }
      cause = e;
    } finally {
      watchdog.stop();
    }
    if (connection == null || cause != null || connectBy.hasPassed()) { // some pools ignore an interrupt
      throw noConnection(cause);
    }
    return connection;
  }

  private AssentException noConnection(@Nullable Exception cause) {
    String id = response.get("id").string();
    if (Thread.currentThread().isInterrupted()) {
      return new AssentException(
          "transaction " + id + " has committed nothing, because the thread was interrupted while it waited for a connection", cause);
    }
    String message = "no connection was free in time, so nothing has committed: enlarge the pool, lower " + LIMIT_SETTING
        + ", or move the call out of a transaction that holds a connection";
    return new AbortedException(id, new Transaction.Abort("NO_CONNECTION", message, service, true), AbortedException.Cause.UNKNOWN, cause);
  }

  /** Cancels the operations, unless {@link #begin} has succeeded. */
  @Override
  public void close() {
    permit.close();
    if (!done) {
      done = true;
      decider.release();
    }
  }
}
