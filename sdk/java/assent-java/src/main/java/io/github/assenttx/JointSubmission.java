package io.github.assenttx;

import io.github.assenttx.JointCommit.Result;
import io.github.assenttx.JtaManager.Outcome;
import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/**
 * The operations of a {@link JtaTransaction}, as an ordinary local commit at its decider. They have a mark of their own in the same
 * database transaction, because the ordinary clean-up could delete a shared mark while a branch is still prepared.
 */
final class JointSubmission {
  final JointBranch decider;
  private final LocalCommit local;
  /** Null until the operations are ready. */
  private @Nullable Json ready;

  JointSubmission(Assent assent, JointBranch decider) {
    this.decider = decider;
    this.local = assent.localCommit(decider.database.service, decider.connection);
  }

  /** Returns the services whose operations run before the decision, and could wait for this transaction's own row locks. */
  static Set<String> votingServices(List<Operation> operations) {
    return operations.stream().filter(operation -> !operation.isMessage()).map(Operation::service).collect(Collectors.toSet());
  }

  /** Submits the operations, and runs their callbacks. */
  void submit(Operations operations, @Nullable Duration deadline, Duration timeLeft) throws SQLException {
    decider.allowMark();
    local.limit(deadline, timeLeft);
    ready = local.submitAdded(operations, () -> {});
  }

  void mark() throws SQLException {
    if (ready != null) {
      local.writeMark(ready);
      decider.marked();
    }
  }

  /** Lets the operations follow the decider, whose connection is released by now. Returns what the caller must learn. */
  Result finish(Result result, boolean joint) {
    local.detach(true);
    try {
      switch (result.outcome()) {
        case COMMITTED -> local.committed();
        case ROLLED_BACK -> local.rollBack();
        default -> { // without a request, the coordinator runs the check after the idle timeout
          if (!joint) {
            return local.commitFailed().isCommitted() ? Result.COMMITTED
                : new Result(Outcome.ROLLED_BACK, result.message(), result.cause());
          }
        }
      }
    } catch (LocalCommitLostException e) {
      return new Result(Outcome.MIXED, String.valueOf(e.getMessage()), e);
    } catch (Throwable e) { // the databases' outcome stands, and a caller that repeated a commit would do its work twice
      Assent.LOG.log(result.outcome() == Outcome.COMMITTED ? Level.WARNING : Level.DEBUG,
          Objects.requireNonNullElse(e.getMessage(), e.toString()));
    }
    return result;
  }
}
