package io.github.assenttx.spring;

import static org.springframework.transaction.TransactionDefinition.ISOLATION_DEFAULT;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_READ_COMMITTED;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_READ_UNCOMMITTED;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_REPEATABLE_READ;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_SERIALIZABLE;

import io.github.assenttx.JtaManager;
import java.sql.SQLException;
import java.util.Set;
import org.springframework.transaction.CannotCreateTransactionException;
import org.springframework.transaction.InvalidIsolationLevelException;

/**
 * Gives each transactional method at least the isolation level that it asks for, or refuses it. Spring would ignore the level of a method
 * that joins a transaction, as every JMS listener does. Spring's levels have JDBC's numbers.
 */
record JtaIsolation(JtaManager jta) {
  private static final Set<Integer> LEVELS =
      Set.of(ISOLATION_DEFAULT, ISOLATION_READ_UNCOMMITTED, ISOLATION_READ_COMMITTED, ISOLATION_REPEATABLE_READ, ISOLATION_SERIALIZABLE);

  static void checkKnown(int level) {
    if (!LEVELS.contains(level)) {
      throw new InvalidIsolationLevelException("unknown isolation level " + level);
    }
  }

  /** The thread's transaction must not have used a database yet. */
  void begin(int level) {
    if (level != ISOLATION_DEFAULT) {
      jta.setIsolationLevel(level);
    }
  }

  /** Any method but a listener only raises levels, because its caller may rely on them. */
  void join(int level, boolean isListener) {
    checkKnown(level);
    try {
      if (!jta.requireIsolationLevel(level, isListener)) {
        throw new InvalidIsolationLevelException("a method asks for a stronger isolation level than the transaction that it joins, which "
            + "has already used a database: set the level where that transaction begins, or use REQUIRES_NEW");
      }
    } catch (SQLException e) {
      throw new CannotCreateTransactionException("cannot read the isolation level of the transaction that a method joins", e);
    }
  }
}
