package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.LocalCommit;
import io.github.assenttx.Operation;
import io.github.assenttx.ReservedCommit;
import io.github.assenttx.TxOptions;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.DefaultTransactionDefinition;

/** Reserves, and hands the submission to a new transaction's {@link PendingCommit}. The {@link LocalCommitListener} does the rest. */
final class ManagedReserveFirst extends ReserveFirstTemplate {
  private final Assent assent;
  private final AssentProperties properties;
  private final PlatformTransactionManager manager;
  private final PoolDefaults defaults;

  ManagedReserveFirst(Assent assent, AssentProperties properties, DataSource source, PlatformTransactionManager manager) {
    this.assent = assent;
    this.properties = properties;
    this.manager = manager;
    this.defaults = new PoolDefaults(source);
  }

  @Override
  public <T extends @Nullable Object, E extends Throwable> T execute(TxOptions options, List<Operation> operations, Work<T, E> work)
      throws E {
    Objects.requireNonNull(work, "work");
    if (SpringTransaction.isOpen()) {
      throw new IllegalStateException("ReserveFirstTemplate begins its own transaction, so it cannot run inside another: remove the "
          + "caller's @Transactional, or add the operations to the open transaction with LocalCommits or Tx.defer");
    }
    releaseViewConnection();
    String service = Objects.requireNonNull(properties.decidedBy());
    try (ReservedCommit reserved = assent.reservedCommit(service, options, operations, properties.deadline())) {
      Execution call = new Execution();
      T value;
      try {
        TransactionStatus status = call.begin(reserved);
        value = reserved.<T, E, E>callInTime(() -> work.call(status, reserved.transaction()));
      } catch (Throwable failure) {
        call.rollBack(failure);
        throw failure;
      }
      manager.commit(Objects.requireNonNull(call.status));
      return value;
    }
  }

  /** Otherwise callers that wait to submit could hold all the connections for which the earlier calls are waiting. */
  private void releaseViewConnection() {
    if (SpringTransaction.HAS_HIBERNATE) {
      HibernateConnection.disconnectView(manager);
    }
  }

  /** The local transaction of one call. */
  private final class Execution {
    private @Nullable TransactionStatus status;
    private @Nullable PendingCommit pending;

    TransactionStatus begin(ReservedCommit reserved) {
      try {
        LocalCommit local = reserved.begin(this::connect);
        Objects.requireNonNull(pending).adopt(local);
      } catch (SQLException e) {
        throw LocalCommits.translate(e);
      }
      return Objects.requireNonNull(status);
    }

    private Connection connect(Database.@Nullable Isolation level) {
      // In an after-commit listener, the completed transaction must be suspended.
      DefaultTransactionDefinition definition = new DefaultTransactionDefinition(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
      definition.setName(ReserveFirstTemplate.class.getName());
      if (level != null) {
        definition.setIsolationLevelName("ISOLATION_" + level.name());
      }
      BoundConnection.Defaults settings = defaults.read();
      status = manager.getTransaction(definition);
      pending = PendingCommit.find().orElseThrow(() -> new IllegalStateException(
          "ReserveFirstTemplate needs a primary transaction manager that manages the connections of the primary DataSource"));
      return pending.useAndReleaseEarly(settings);
    }

    /** The caller must see the original failure. */
    void rollBack(Throwable failure) {
      if (status == null) {
        return;
      }
      try {
        manager.rollback(status);
        releaseViewConnection();
      } catch (RuntimeException e) {
        failure.addSuppressed(e);
      }
    }
  }
}
