package io.github.assenttx.spring;

import io.github.assenttx.Operation;
import io.github.assenttx.Operations;
import io.github.assenttx.TxOptions;
import java.sql.SQLException;
import java.util.List;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.support.SQLStateSQLExceptionTranslator;

/**
 * Adds the work of other services to a plain {@code @Transactional}, whose commit then decides all of it. This bean exists if
 * {@code assent.decided-by} or {@code assent.databases} names the agent on the application's database.
 */
public class LocalCommits {
  LocalCommits() {}

  /**
   * Adds operations to the current transaction. They are encoded now and submitted just before it commits, so the outermost transactional
   * method throws their errors, as {@link io.github.assenttx.Assent#commit} does.
   *
   * @throws IllegalStateException if there is no such transaction
   */
  public void add(Operation... operations) {
    try {
      current().add(operations);
    } catch (SQLException e) {
      throw translate(e);
    }
  }

  /** Also sets the idempotency key, labels, locks and timeouts, which a transaction can do once. */
  public void add(TxOptions options, Operation... operations) {
    try {
      current().add(options, operations);
    } catch (SQLException e) {
      throw translate(e);
    }
  }

  /** See {@link Operations#beforeCommit}. The callback's changes to entities are flushed. */
  public void beforeCommit(Operations.Callback callback) {
    try {
      addCallback(callback);
    } catch (SQLException e) {
      throw translate(e);
    }
  }

  /** Returns the operations that the current transaction would submit now. It serves a {@code @Transactional} test, which never commits. */
  public List<Operation> pending() {
    try {
      return current().pending();
    } catch (SQLException e) {
      throw translate(e);
    }
  }

  Operations current() {
    return PendingCommit.current();
  }

  void addCallback(Operations.Callback callback) throws SQLException {
    PendingCommit.addCallback(callback);
  }

  static DataAccessException translate(SQLException e) {
    DataAccessException translated = new SQLStateSQLExceptionTranslator().translate("local commit", null, e);
    return translated == null ? new UncategorizedSQLException("local commit", null, e) : translated;
  }
}
