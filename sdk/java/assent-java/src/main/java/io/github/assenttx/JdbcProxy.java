package io.github.assenttx;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.Statement;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/**
 * Wraps a connection, or a statement, result or metadata that comes from it. All calls on them pass one {@link Guard}. Only
 * {@code unwrap} leads to the pool's connection: {@code rows.getStatement().getConnection()} returns the wrapped one.
 */
final class JdbcProxy implements InvocationHandler {
  private static final Object[] NO_ARGUMENTS = {};

  final Object target;
  /** Null unless the target is a prepared statement. */
  final @Nullable String sql;
  private final Guard guard;
  /** The object that has returned the target. Null for the connection. */
  private final @Nullable JdbcProxy parent;
  private final Object proxy;

  /** Responds to a call itself, or has {@link #forward} pass it on. */
  @FunctionalInterface
  interface Guard {
    @Nullable Object call(JdbcProxy handle, Method method, Object[] arguments) throws Throwable;
  }

  private JdbcProxy(Class<?> type, Object target, @Nullable String sql, Guard guard, @Nullable JdbcProxy parent) {
    this.target = target;
    this.sql = sql;
    this.guard = guard;
    this.parent = parent;
    this.proxy = Proxy.newProxyInstance(JdbcProxy.class.getClassLoader(), new Class<?>[] {type}, this);
  }

  static Connection wrap(Connection connection, Guard guard) {
    return (Connection) new JdbcProxy(Connection.class, connection, null, guard, null).proxy;
  }

  static boolean isStatement(Class<?> type) {
    return type == Statement.class || type == PreparedStatement.class || type == CallableStatement.class;
  }

  /** Returns whether a connection's method would commit its transaction, or roll back all of it. */
  static boolean endsTransaction(String name, Object[] arguments) {
    return name.equals("commit") || name.equals("rollback") && arguments.length == 0
        || name.equals("setAutoCommit") && Boolean.TRUE.equals(arguments[0]);
  }

  boolean isConnection() {
    return parent == null;
  }

  @Override
  public @Nullable Object invoke(Object self, Method method, Object @Nullable [] arguments) throws Throwable {
    Object[] actual = arguments == null ? NO_ARGUMENTS : arguments;
    if (method.getDeclaringClass() != Object.class) {
      return guard.call(this, method, actual);
    }
    return switch (method.getName()) {
      case "equals" -> self == actual[0];
      case "hashCode" -> System.identityHashCode(self);
      default -> target.toString();
    };
  }

  /** Calls the target, and wraps what it returns. */
  @Nullable Object forward(Method method, Object[] arguments) throws Throwable {
    Class<?> type = method.getReturnType();
    if (parent != null && type == Connection.class) {
      return parent.connection();
    }
    if (parent != null && type == Statement.class && parent.target instanceof Statement) {
      return parent.proxy;
    }
    Object result;
    try {
      result = method.invoke(target, arguments);
    } catch (InvocationTargetException e) {
      throw Objects.requireNonNullElse(e.getCause(), e);
    }
    if (result == null) {
      return null;
    }
    if (isStatement(type)) {
      return new JdbcProxy(type, result, arguments.length > 0 && arguments[0] instanceof String text ? text : null, guard, this).proxy;
    }
    if (type == Object.class && result instanceof ResultSet && isCursor(method, arguments)) {
      type = ResultSet.class;
    }
    return type == ResultSet.class || type == DatabaseMetaData.class ? new JdbcProxy(type, result, null, guard, this).proxy : result;
  }

  /** Returns whether a call has read a cursor from a column or a parameter, without asking for the driver's own class. */
  private static boolean isCursor(Method method, Object[] arguments) {
    return method.getName().equals("getObject") && !(arguments[arguments.length - 1] instanceof Class<?> type && type != ResultSet.class);
  }

  private Object connection() {
    return parent == null ? proxy : parent.connection();
  }
}
