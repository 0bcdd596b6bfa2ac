package io.github.assenttx.spring;

import java.sql.Connection;
import java.util.Objects;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;

/**
 * Keeps one transaction's work from reaching another tenant's database. A lazy routing DataSource chooses the database at the first
 * statement. If that statement is Assent's, the application must already have set the routing key, and must not set another.
 */
final class RoutingCheck {
  /** Null unless the first statement chooses the database. */
  private final @Nullable AbstractRoutingDataSource router;
  /** A method may set its key and restore this one before it returns. */
  private final @Nullable Object keyAtBegin;
  private boolean checked;
  private boolean connectedFirst;
  private @Nullable Object chosenKey;
  private boolean awaitsWork = true;
  /** Whether the application's first statement had another key, which may have changed back since. */
  private boolean misrouted;

  /** The transaction must have just begun. */
  RoutingCheck(LazyConnections lazy) {
    router = lazy.router();
    keyAtBegin = currentKey();
  }

  /** Checks the key at the application's first statement. Call it before the application gets the connection. */
  void watch(BoundConnection connection) {
    if (router == null) {
      return;
    }
    connection.wrap(target -> WatchedConnection.wrap(target, this::beforeWork, null));
    if (SpringTransaction.HAS_HIBERNATE) {
      HibernateConnection.beforeStatements(this::beforeWork);
    }
  }

  /** Only the first statement counts, because the key of a later one has no effect without Assent either. */
  private void beforeWork() {
    if (awaitsWork) {
      awaitsWork = false;
      misrouted = hasChanged();
      beforeCommit();
    }
  }

  /** An open-in-view session keeps its listener after the transaction. */
  void end() {
    awaitsWork = false;
  }

  /** Call it before Assent uses the connection. */
  void beforeStatement(Supplier<Connection> connection) {
    if (router != null && !checked) {
      checked = true;
      connectedFirst = !LazyConnections.hasConnected(connection);
      chosenKey = currentKey();
    }
    if (connectedFirst && chosenKey == null) {
      throw refusal("the routing key is null");
    }
  }

  /** Call it after the work. It repeats an earlier refusal, which the application may have ignored. */
  void beforeCommit() {
    if (misrouted || hasChanged()) {
      throw refusal("the routing key has changed since, or was null");
    }
  }

  private boolean hasChanged() {
    Object key = connectedFirst ? currentKey() : null;
    return connectedFirst && (chosenKey == null || !chosenKey.equals(key) && !Objects.equals(key, keyAtBegin));
  }

  private @Nullable Object currentKey() {
    return router == null ? null : PrivateMembers.routingKey(router);
  }

  private static IllegalStateException refusal(String cause) {
    return new IllegalStateException("ROUTING_KEY_LATE: Assent's statement makes the lazy DataSource choose its database, but " + cause
        + ", so the work could reach the wrong database: set the key before a branch begins, a call reserves first, or LocalCommits.add "
        + "runs, and keep it. The default database needs a key too");
  }
}
