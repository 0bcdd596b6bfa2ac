package io.github.assenttx;

import java.sql.SQLException;
import java.util.List;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/** The application's database, and the name of the agent that ends its branches. */
record OwnDatabase(String service, Database database) {
  /** Returns the operations of the step or the begin that enlists a branch. */
  List<Json> branch(Dialect dialect, List<Lock> locks) {
    dialect.checkOwnBranches();
    return List.of(Json.object("service", service, "when", dialect.when(), "locks", Lock.encode(locks)));
  }

  /** Returns a lock that a branch with these keys holds, so that a request for it changes nothing. */
  Json heldLock(List<Lock> locks) {
    return (locks.isEmpty() ? Lock.exclusive("/") : locks.getFirst()).toJson(service);
  }

  /** Begins a branch's local transaction. Returns null if the deadline passes first, or the wait for a connection becomes pointless. */
  @Nullable LocalWork connect(Admission.Kind kind, TxOptions options, Deadline deadline, BooleanSupplier pointless) throws SQLException {
    Watchdog watchdog = new Watchdog(deadline, pointless);
    try {
      return database.begin(kind, options.isolation, deadline);
    } catch (SQLException | RuntimeException e) {
      if (!watchdog.hasFired()) {
        throw e;
      }
      return null;
    } finally {
      watchdog.stop();
    }
  }

  AssentException noConnection() {
    return new AssentException("no connection to the database of " + service + " became free in time", null);
  }

  /** Explains an error that has kept a branch from beginning, and has nothing to do with its transaction. */
  AssentException cannotBegin(SQLException e) {
    if (Sql.lacksTables(e)) {
      return new AssentException(Sql.TABLES_MISSING + ". Also check that the agent of " + service + " uses this database", e);
    }
    return switch (String.valueOf(e.getSQLState())) {
      case "42000" -> new AssentException(Sql.message(e) + ": check that the agent of " + service + " uses this database and that "
          + "this account has the privileges in docs/guides/own-branches.md#on-mysql", e);
      case "42883" -> new AssentException("the functions in assent_v1 are missing or outdated: upgrade and restart the database's agent, "
          + "or run the output of \"assent schema postgres\"", e);
      case "3F000" -> new AssentException("the database lacks the schema assent_v1: check that the agent of " + service
          + " uses this database, and see `assent schema postgres`", e);
      default -> new AssentException("cannot begin the own branch of " + service + ": " + Sql.message(e), e);
    };
  }
}
