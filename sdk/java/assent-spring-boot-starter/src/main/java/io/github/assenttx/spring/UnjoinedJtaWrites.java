package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.JtaManager;
import io.github.assenttx.Tx;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * {@link UnjoinedWrites} for one JTA transaction. It runs inside the manager, because only there have all persistence units flushed. It
 * also covers a UserTransaction, and a read-only transaction, which JTA does not keep from writing.
 */
final class UnjoinedJtaWrites implements JtaManager.Observer {
  private final Supplier<Assent> assent;
  private final ControllerCall call;
  private final List<WriteDetector> detectors = new ArrayList<>();

  private UnjoinedJtaWrites(Supplier<Assent> assent, ControllerCall call) {
    this.assent = assent;
    this.call = call;
  }

  /** Returns null unless the transaction that begins now is the work of a caller's transaction. */
  static @Nullable UnjoinedJtaWrites begin(Supplier<Assent> assent) {
    ControllerCall call = ControllerCall.current();
    return call == null || call.beginningSeparate || call.isInTransaction() || Tx.find().isPresent() ? null
        : new UnjoinedJtaWrites(assent, call);
  }

  @Override
  public void connected(Connection connection) throws SQLException {
    detectors.add(WriteDetector.watch(() -> connection));
  }

  @Override
  public void beforeCommit(boolean hasOperations) throws SQLException {
    if (ControllerCall.current() == call && (hasOperations || hasWritten())) {
      throw UnjoinedWrites.refuse(assent.get(), call, "a JTA transaction", "do not send the header");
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
