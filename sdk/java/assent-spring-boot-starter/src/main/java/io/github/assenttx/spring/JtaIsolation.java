package io.github.assenttx.spring;

import static org.springframework.transaction.TransactionDefinition.ISOLATION_DEFAULT;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_READ_COMMITTED;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_READ_UNCOMMITTED;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_REPEATABLE_READ;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_SERIALIZABLE;

import io.github.assenttx.JtaManager;
import java.util.Set;
import org.springframework.transaction.InvalidIsolationLevelException;

/**
 * Gives each transactional method at least the isolation level that it asks for, or refuses it. Spring would ignore the level of a method
 * that joins a transaction, as every JMS listener does. Spring's levels have JDBC's numbers, which rise with their strength.
 */
record JtaIsolation(JtaManager jta, NamedDatabases databases) {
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
      jta.putResource(JtaIsolation.class, level);
    }
  }

  /** Raises the level of the thread's transaction if it is too weak. */
  void join(int level) {
    if (level == ISOLATION_DEFAULT) {
      return;
    }
    checkKnown(level);
    if (isAtLeast(level)) {
      return;
    }
    try {
      begin(level);
    } catch (IllegalStateException e) {
      throw new InvalidIsolationLevelException("a method asks for a stronger isolation level than the transaction that it joins, which has "
          + "already used a database: set the level where that transaction begins, or use REQUIRES_NEW");
    }
  }

  /** No supported database defaults to less than READ COMMITTED. */
  private boolean isAtLeast(int level) {
    return jta.getResource(JtaIsolation.class) instanceof Integer current ? current >= level
        : level <= ISOLATION_READ_COMMITTED || databases.defaultToAtLeast(level);
  }
}
