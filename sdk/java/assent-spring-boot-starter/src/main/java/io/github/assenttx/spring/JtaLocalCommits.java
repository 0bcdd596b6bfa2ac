package io.github.assenttx.spring;

import io.github.assenttx.JtaManager;
import io.github.assenttx.Operations;
import jakarta.transaction.Status;
import java.sql.SQLException;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Adds operations to the thread's JTA transaction. */
class JtaLocalCommits extends LocalCommits {
  private final JtaManager jta;

  JtaLocalCommits(JtaManager jta) {
    this.jta = jta;
  }

  @Override
  Operations current() {
    if (jta.getStatus() == Status.STATUS_NO_TRANSACTION || TransactionSynchronizationManager.isCurrentTransactionReadOnly()) {
      throw new IllegalStateException("LocalCommits needs an open, writable transaction. In an after-commit listener, use REQUIRES_NEW");
    }
    return jta.operations();
  }

  @Override
  void addCallback(Operations.Callback callback) throws SQLException {
    current().beforeCommit(callback);
  }
}
