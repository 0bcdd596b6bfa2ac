package io.github.assenttx.spring;

import io.github.assenttx.JtaManager;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * The check of one plain transaction, whose writes would survive an abort of the Assent transaction around it.
 *
 * <ol>
 *   <li>When the plain transaction begins, {@link EnclosingWork} says whether it needs a check. That work is an Assent transaction's
 *       function, a participant's operation, or a {@link ControllerCall} whose request names the caller's transaction.
 *   <li>{@link Propagations} exempts REQUIRES_NEW. An unknown propagation counts as a plain one, because most templates are plain.
 *   <li>Before the commit, a {@link WriteDetector} asks each database whether it has written. If one has, the transaction rolls back.
 * </ol>
 *
 * <p>{@link SeparateWritesListener} runs the check for Spring's local managers. The JTA manager runs it as an observer, because only there
 * have all persistence units flushed. That also covers a UserTransaction, and a read-only transaction, which JTA lets write.
 */
final class SeparateWrites implements JtaManager.Observer {
  private final EnclosingWork work;
  private final Kind kind;
  private final String transaction;
  private final List<WriteDetector> detectors = new ArrayList<>();

  /** The remedy depends on the kind of manager. */
  enum Kind { LOCAL, JTA }

  private SeparateWrites(EnclosingWork work, Kind kind, String transaction) {
    this.work = work;
    this.kind = kind;
    this.transaction = transaction;
  }

  /** Returns null if the transaction that begins now may write. */
  static @Nullable SeparateWrites begin(Kind kind, String transaction) {
    EnclosingWork work = EnclosingWork.current();
    return work == null || work.isLeftOnPurpose() ? null : new SeparateWrites(work, kind, transaction);
  }

  void watch(WriteDetector detector) {
    detectors.add(detector);
  }

  @Override
  public void connected(Connection connection) throws SQLException {
    watch(WriteDetector.watch(() -> connection));
  }

  /** Operations count as writes, because they write at other services. */
  @Override
  public void beforeCommit(boolean hasOperations) throws SQLException {
    if (EnclosingWork.current() == work && (hasOperations || hasWritten())) {
      throw work.refuse(kind, transaction);
    }
  }

  private boolean hasWritten() throws SQLException {
    try {
      for (WriteDetector detector : detectors) {
        if (detector.hasWritten()) {
          return true;
        }
      }
      return false;
    } catch (RuntimeException e) { // such as Hibernate's failure to connect, which must not look like a refusal
      throw new SQLException(e);
    }
  }
}
