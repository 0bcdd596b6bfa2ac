package io.github.assenttx.spring;

import io.github.assenttx.LocalCommit;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.Savepoint;
import java.util.Objects;
import java.util.Set;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.ConnectionProxy;

/**
 * Announces a connection's statements, and reports its JDBC savepoints to its local commit, because MySQL and MariaDB cannot always say
 * what they have undone.
 */
final class WatchedConnection implements InvocationHandler {
  /** The methods that lead to a statement, or that give access to the connection behind the wrapper. */
  private static final Set<String> STATEMENTS =
      Set.of("createStatement", "prepareStatement", "prepareCall", "setSavepoint", "getTargetConnection", "unwrap");

  private final Connection target;
  private final Runnable beforeStatement;
  /** Null if savepoints are not reported. */
  private final @Nullable Supplier<LocalCommit> local;

  private WatchedConnection(Connection target, Runnable beforeStatement, @Nullable Supplier<LocalCommit> local) {
    this.target = target;
    this.beforeStatement = beforeStatement;
    this.local = local;
  }

  /** As a {@link ConnectionProxy}, it lets Spring recognize the target as the transaction's connection, which must stay open. */
  static Connection wrap(Connection target, Runnable beforeStatement, @Nullable Supplier<LocalCommit> local) {
    return (Connection) Proxy.newProxyInstance(ConnectionProxy.class.getClassLoader(), new Class<?>[] {ConnectionProxy.class},
        new WatchedConnection(target, beforeStatement, local));
  }

  @Override
  public @Nullable Object invoke(Object proxy, Method method, Object @Nullable [] arguments) throws Throwable {
    if (STATEMENTS.contains(method.getName())) {
      beforeStatement.run();
    }
    if (method.getName().equals("getTargetConnection")) {
      return target;
    }
    if (method.getName().equals("equals") && arguments != null) {
      return proxy == arguments[0];
    }
    Object result;
    try {
      result = method.invoke(target, arguments);
    } catch (InvocationTargetException e) {
      throw Objects.requireNonNullElse(e.getCause(), e);
    }
    if (local != null && result instanceof Savepoint) {
      local.get().savepoint(result);
    } else if (local != null && method.getName().equals("rollback") && arguments != null) {
      local.get().savepointRollback(arguments[0]);
    }
    return result;
  }
}
