package io.github.assenttx.integration;

import com.zaxxer.hikari.HikariDataSource;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.sql.Statement;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicReference;
import org.springframework.jdbc.datasource.DelegatingDataSource;

/** A real pool that records its statements, and lets a test act just before or after the next one that contains a text. */
final class FaultyPool extends DelegatingDataSource implements AutoCloseable {
  /** Closes the session, as a network failure does. */
  static final Action DISCONNECT = connection -> {
    connection.abort(Runnable::run);
    throw new SQLException("the connection is lost", "08006");
  };

  final Postgres database;
  final HikariDataSource pool;
  final List<String> statements = new CopyOnWriteArrayList<>();
  private final AtomicReference<Fault> before = new AtomicReference<>();
  private final AtomicReference<Fault> after = new AtomicReference<>();
  /** The statements that contain this text report a warning. */
  volatile String warnAt;

  interface Action {
    void run(Connection connection) throws Exception;
  }

  private record Fault(String text, Action action) {}

  FaultyPool(Postgres database) {
    this.database = database;
    this.pool = database.pool(4);
    setTargetDataSource(pool);
  }

  void before(String text, Action action) {
    before.set(new Fault(text, action));
  }

  void after(String text, Action action) {
    after.set(new Fault(text, action));
  }

  /** Returns whether every fault has happened. */
  boolean isSpent() {
    return before.get() == null && after.get() == null;
  }

  boolean hasRun(String text) {
    return statements.stream().anyMatch(sql -> sql.contains(text));
  }

  @Override
  public Connection getConnection() throws SQLException {
    Connection connection = super.getConnection();
    return (Connection) proxy(Connection.class, (self, method, arguments) -> {
      if (method.getName().equals("unwrap") && arguments[0] == Connection.class) {
        return self; // so that the SDK's own statements are seen too
      }
      Object result = invoke(connection, method, arguments);
      return result instanceof Statement statement
          ? watch(connection, statement, method.getReturnType(), arguments == null ? "" : String.valueOf(arguments[0])) : result;
    });
  }

  private Object watch(Connection connection, Statement statement, Class<?> type, String prepared) {
    StringBuilder sql = new StringBuilder(prepared);
    return proxy(type, (self, method, arguments) -> {
      if (method.getName().equals("getWarnings") && warnAt != null && sql.indexOf(warnAt) >= 0) {
        return new SQLWarning("canceling wait for synchronous replication due to user request", "01000");
      }
      if (method.getName().equals("addBatch") && arguments != null) {
        sql.append(arguments[0]).append("; ");
      }
      if (!method.getName().startsWith("execute")) {
        return invoke(statement, method, arguments);
      }
      sql.append(arguments == null ? "" : arguments[0]);
      statements.add(sql.toString());
      fire(before, sql.toString(), connection);
      Object result = invoke(statement, method, arguments);
      fire(after, sql.toString(), connection);
      return result;
    });
  }

  private static void fire(AtomicReference<Fault> slot, String sql, Connection connection) throws Exception {
    Fault fault = slot.get();
    if (fault != null && sql.contains(fault.text) && slot.compareAndSet(fault, null)) {
      fault.action.run(connection);
    }
  }

  private static Object proxy(Class<?> type, InvocationHandler handler) {
    return Proxy.newProxyInstance(FaultyPool.class.getClassLoader(), new Class<?>[] {type}, handler);
  }

  private static Object invoke(Object target, Method method, Object[] arguments) throws Throwable {
    try {
      return method.invoke(target, arguments);
    } catch (InvocationTargetException e) {
      throw e.getCause();
    }
  }

  @Override
  public void close() {
    pool.close();
  }
}
