package io.github.assenttx.spring;

import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;

/**
 * Rolls back a plain transaction that writes inside an Assent transaction, because its rows would survive an abort. Such a transaction
 * belongs to another manager than the branch, or there is no branch. {@link EnclosingWork} knows which ones are separate on purpose.
 */
final class SeparateWrites implements TransactionExecutionListener {
  private final WriteCheck check;
  private final Propagations propagations;

  SeparateWrites(WriteCheck check, Propagations propagations) {
    this.check = check;
    this.propagations = propagations;
  }

  @Override
  public void afterBegin(TransactionExecution transaction, @Nullable Throwable failure) {
    EnclosingWork work = EnclosingWork.current();
    if (work == null || failure != null || !transaction.isNewTransaction() || work.isLeftOnPurpose()) {
      return;
    }
    if (Objects.equals(propagations.ofTemplate(transaction), TransactionDefinition.PROPAGATION_REQUIRES_NEW)) {
      work.separate(transaction);
    } else {
      Optional.ofNullable(check.watch(transaction)).ifPresent(detector -> work.watch(transaction, detector));
    }
  }

  @Override
  public void beforeCommit(TransactionExecution transaction) {
    EnclosingWork work = EnclosingWork.current();
    WriteDetector detector = work == null ? null : work.detectorOf(transaction);
    if (detector != null && check.hasWritten(transaction, detector)) {
      throw refusal(WriteCheck.nameOf(transaction), "for the primary database, remove own = false; for several databases, name them in "
          + "assent.databases, and use the JTA manager's plain @Transactional (docs/guides/from-jta.md)");
    }
  }

  static IllegalStateException refusal(String transaction, String remedy) {
    return new IllegalStateException("SEPARATE_WRITE: " + transaction + " writes inside an Assent transaction, but would commit by itself: "
        + remedy + ". If the write must survive an abort, use REQUIRES_NEW on a @Transactional method or a TransactionTemplate bean");
  }
}
