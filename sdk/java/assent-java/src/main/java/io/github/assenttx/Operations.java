package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.WeakHashMap;
import org.jspecify.annotations.Nullable;

/**
 * The work of other services that one local transaction decides. A rollback to a savepoint drops whatever was added after it. With Spring,
 * use the bean {@code LocalCommits} instead.
 */
public final class Operations {
  private static final ThreadLocal<@Nullable Operations> CURRENT = new ThreadLocal<>();

  /** Null if no database is asked about savepoints. */
  private final @Nullable Connection connection;
  private final Payloads payloads;
  private final List<Addition> additions = new ArrayList<>();
  /** The number of records before each savepoint that was reported. */
  private final Map<Object, Integer> savepoints = new WeakHashMap<>();
  private @Nullable Records records;
  private int recordCount;
  /** Why nothing more can be added. */
  private @Nullable String rejection;
  private @Nullable IllegalStateException lateAddition;

  /** Work that needs the results of the operations. */
  @FunctionalInterface
  public interface Callback {
    void accept(Transaction transaction) throws SQLException;
  }

  private record Addition(int record, List<Operation> operations, @Nullable TxOptions options, @Nullable Callback callback) {}

  Operations(@Nullable Connection connection, Payloads payloads) {
    this.connection = connection;
    this.payloads = payloads;
  }

  /**
   * Returns those of the innermost {@link Assent#commit} whose function runs on this thread.
   *
   * @throws IllegalStateException if there is none
   */
  public static Operations current() {
    Operations current = CURRENT.get();
    if (current == null) {
      throw new IllegalStateException("there is no open local commit: call this from the function of Assent.commit, or use LocalCommits");
    }
    return current;
  }

  static void setCurrent(@Nullable Operations operations) {
    if (operations == null) {
      CURRENT.remove();
    } else {
      CURRENT.set(operations);
    }
  }

  static @Nullable Operations find() {
    return CURRENT.get();
  }

  /** Adds operations. They are encoded now, and submitted just before the commit. */
  public void add(Operation... operations) throws SQLException {
    append(null, List.of(operations), null);
  }

  /** Also sets the idempotency key, labels, locks and timeouts, which a transaction can do once. */
  public void add(TxOptions options, Operation... operations) throws SQLException {
    append(Objects.requireNonNull(options, "options"), List.of(operations), null);
  }

  /**
   * Calls {@code callback} with the results once the operations are ready, just before the COMMIT. Their keys are held meanwhile, so write
   * only rows that the transaction has already locked. Adding an operation there, or undoing earlier work, fails the whole transaction.
   */
  public void beforeCommit(Callback callback) throws SQLException {
    append(null, List.of(), Objects.requireNonNull(callback, "callback"));
  }

  /** Returns the operations that a commit would submit now. It serves a test whose own transaction never commits. */
  public List<Operation> pending() throws SQLException {
    if (!additions.isEmpty()) {
      List<Integer> survivors = records().survivors(additions.stream().map(Addition::record).toList());
      additions.removeIf(addition -> !survivors.contains(addition.record));
    }
    return additions.stream().flatMap(addition -> addition.operations.stream()).toList();
  }

  private void append(@Nullable TxOptions options, List<Operation> operations, @Nullable Callback callback) throws SQLException {
    if (rejection != null) {
      lateAddition = new IllegalStateException(rejection);
      throw lateAddition;
    }
    if (options != null && options() != null && options() != options) {
      throw new IllegalStateException("this transaction already has options: add further operations without them");
    }
    List<Operation> copies = operations.stream().map(operation -> operation.withEncodedPayload(payloads)).toList();
    int record = recordCount++;
    records().write(record);
    additions.add(new Addition(record, copies, options, callback));
  }

  private Records records() throws SQLException {
    if (records == null) {
      records = connection == null ? Records.NONE : Records.of(connection);
    }
    return records;
  }

  /** Returns whether anything has been added, even if a rollback has dropped it since. */
  boolean isUsed() {
    return recordCount > 0;
  }

  void savepoint(Object savepoint) {
    savepoints.put(savepoint, recordCount);
  }

  void rollBackTo(Object savepoint) {
    Integer position = savepoints.get(savepoint);
    if (position == null) {
      return;
    }
    additions.removeIf(addition -> addition.record >= position);
    if (records != null) {
      records.noteRollback();
    }
  }

  /** Rejects further additions, and returns the operations that have survived. */
  List<Operation> close() throws SQLException {
    reject("the operations are already submitted, so nothing can be added to them");
    return pending();
  }

  void reject(String message) {
    rejection = message;
  }

  @Nullable TxOptions options() {
    return additions.stream().map(Addition::options).filter(Objects::nonNull).findAny().orElse(null);
  }

  List<Callback> callbacks() {
    return additions.stream().map(Addition::callback).filter(Objects::nonNull).toList();
  }

  /** Fails after a late addition, even if the application has caught that error. */
  void checkUnchanged() {
    if (lateAddition != null) {
      throw lateAddition;
    }
  }
}
