package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.JtaManager;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * {@link UnjoinedWrites} and {@link SeparateWrites} for one JTA transaction. It runs inside the manager, because only there have all
 * persistence units flushed. It also covers a UserTransaction, and a read-only transaction, which JTA does not keep from writing.
 */
final class JtaWrites implements JtaManager.Observer {
  /** Whether the transaction that is beginning has the propagation REQUIRES_NEW. */
  static final ThreadLocal<Boolean> REQUIRES_NEW = ThreadLocal.withInitial(() -> false);

  private final BooleanSupplier applies;
  private final Supplier<IllegalStateException> refusal;
  private final List<WriteDetector> detectors = new ArrayList<>();

  private JtaWrites(BooleanSupplier applies, Supplier<IllegalStateException> refusal) {
    this.applies = applies;
    this.refusal = refusal;
  }

  /** Returns null if the transaction that begins now may write. */
  static @Nullable JtaWrites begin(Supplier<Assent> assent) {
    if (REQUIRES_NEW.get()) {
      return null;
    }
    EnclosingWork work = EnclosingWork.current();
    if (work != null) {
      return work.isLeftOnPurpose() ? null : new JtaWrites(() -> true, () -> SeparateWrites.refusal("a JTA transaction",
          "use a plain @Transactional instead of @AssentTransactional, and add the operations with LocalCommits"));
    }
    ControllerCall call = ControllerCall.current();
    return call == null || call.isInTransaction() ? null : new JtaWrites(() -> ControllerCall.current() == call,
        () -> UnjoinedWrites.refuse(assent.get(), call, "a JTA transaction", "do not send the header"));
  }

  @Override
  public void connected(Connection connection) throws SQLException {
    detectors.add(WriteDetector.watch(() -> connection));
  }

  @Override
  public void beforeCommit(boolean hasOperations) throws SQLException {
    if (applies.getAsBoolean() && (hasOperations || hasWritten())) {
      throw refusal.get();
    }
  }

  private boolean hasWritten() throws SQLException {
    for (WriteDetector detector : detectors) {
      if (detector.hasWritten()) {
        return true;
      }
    }
    return false;
  }
}
