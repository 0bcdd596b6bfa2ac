package io.github.assenttx.spring;

import io.github.assenttx.Operation;
import io.github.assenttx.Transaction;
import io.github.assenttx.TxOptions;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionStatus;

/**
 * Submits operations first, and then runs a function in a new transaction of the primary manager, whose commit decides them. No connection
 * is held while the other services get ready. This bean exists if {@code assent.decided-by} names the agent on the application's database.
 */
public abstract class ReserveFirstTemplate {
  ReserveFirstTemplate() {}

  /** The local work, if it returns a value. {@code reserved} has the results of the operations. */
  @FunctionalInterface
  public interface Work<T extends @Nullable Object, E extends Throwable> {
    T call(TransactionStatus status, Transaction reserved) throws E;
  }

  /** The local work, if it returns nothing. */
  @FunctionalInterface
  public interface Task<E extends Throwable> {
    void run(TransactionStatus status, Transaction reserved) throws E;
  }

  /**
   * Works like {@link io.github.assenttx.Assent#reserveFirst}, and returns the function's result. Any exception rolls back and cancels the
   * operations, even a checked one. So does {@code status.setRollbackOnly()}, after which this method returns normally.
   *
   * @throws IllegalStateException if the thread already has an open transaction
   */
  public abstract <T extends @Nullable Object, E extends Throwable> T execute(TxOptions options, List<Operation> operations,
      Work<T, E> work) throws E;

  /** Like {@link #execute}, for a function without a result. */
  public <E extends Throwable> void executeWithoutResult(TxOptions options, List<Operation> operations, Task<E> task) throws E {
    execute(options, operations, (status, reserved) -> {
      task.run(status, reserved);
      return true;
    });
  }
}
