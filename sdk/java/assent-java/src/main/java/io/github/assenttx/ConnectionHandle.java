package io.github.assenttx;

import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** The user's view of a transaction's connection. It cannot end the transaction, and stops working when the work has ended. */
final class ConnectionHandle {
  private static final String ENDING = "the function must not commit, roll back or enable autocommit: return or throw instead";

  private final Connection proxy;
  private final Consumer<Object> onSavepoint;
  private final Consumer<Object> onRollback;
  private volatile boolean revoked;
  private volatile boolean touched;
  private volatile long statementBegan = System.nanoTime();

  /** Reports each new savepoint of the connection, and each rollback to one. */
  ConnectionHandle(Connection connection, Consumer<Object> onSavepoint, Consumer<Object> onRollback) {
    this.onSavepoint = onSavepoint;
    this.onRollback = onRollback;
    this.proxy = JdbcProxy.wrap(connection, this::call);
  }

  Connection proxy() {
    return proxy;
  }

  /** Returns when the latest statement began, as far as this handle knows. A framework's statements bypass it. */
  long statementBegan() {
    return statementBegan;
  }

  void revoke() {
    statementBegan = System.nanoTime(); // the SDK's own statement follows
    revoked = true;
  }

  /** Fails if the work tried to end the transaction, even if it ignored the error. */
  void checkUntouched() throws SQLException {
    if (touched) {
      throw new SQLException(ENDING, "AS001");
    }
  }

  private @Nullable Object call(JdbcProxy handle, Method method, Object[] arguments) throws Throwable {
    String name = method.getName();
    if (name.equals("close") && (handle.isConnection() || revoked)) {
      return null;
    }
    if (revoked) {
      if (name.equals("isClosed")) {
        return true;
      }
      throw new SQLException("the function has ended, so its connection can no longer be used", "08003");
    }
    if (handle.isConnection() && JdbcProxy.endsTransaction(name, arguments)) {
      touched = true;
      checkUntouched();
    }
    if (name.startsWith("execute")) {
      statementBegan = System.nanoTime();
    }
    Object result = handle.forward(method, arguments);
    if (result instanceof Savepoint) {
      onSavepoint.accept(result);
    } else if (name.equals("rollback")) {
      onRollback.accept(arguments[0]);
    }
    return result;
  }
}
