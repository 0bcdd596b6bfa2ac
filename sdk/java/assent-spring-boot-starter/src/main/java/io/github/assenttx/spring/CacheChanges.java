package io.github.assenttx.spring;

import java.lang.System.Logger.Level;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The changes that the cache annotations of one Assent method ask for. They wait for the outcome of its transaction. */
final class CacheChanges implements TransactionSynchronization {
  private static final ThreadLocal<@Nullable CacheChanges> CURRENT = new ThreadLocal<>();

  private final Method method;
  private final List<Change> changes = new ArrayList<>();

  /** {@code invalidate} is right whatever the outcome: it evicts what {@code apply} would change. */
  private record Change(Runnable apply, Runnable invalidate) {}

  /** A call of the method through its proxy. */
  interface Invocation<T, E extends Throwable> {
    T proceed() throws E;
  }

  CacheChanges(Method method) {
    this.method = method;
  }

  /** Returns those of the Assent method that runs on this thread. */
  static @Nullable CacheChanges current() {
    return CURRENT.get();
  }

  boolean belongTo(Method called) {
    return method.equals(called);
  }

  /** Calls the method, and forgets the changes of an earlier try. The caller must report the outcome to {@link #afterCompletion}. */
  <T, E extends Throwable> T collect(Invocation<T, E> invocation) throws E {
    changes.clear();
    CacheChanges outer = CURRENT.get(); // an action may suspend its transaction, and begin another
    CURRENT.set(this);
    try {
      return invocation.proceed();
    } finally {
      CURRENT.set(outer);
    }
  }

  /** Like {@link #collect}, in a branch, which reports its outcome. */
  <T, E extends Throwable> T collectInBranch(Invocation<T, E> invocation) throws E {
    T result = collect(invocation);
    if (!changes.isEmpty()) {
      TransactionSynchronizationManager.registerSynchronization(this);
    }
    return result;
  }

  void add(Runnable apply, Runnable invalidate) {
    changes.add(new Change(apply, invalidate));
  }

  @Override
  public void afterCompletion(int status) {
    if (status == STATUS_ROLLED_BACK) {
      return;
    }
    for (Change change : changes) {
      try {
        (status == STATUS_COMMITTED ? change.apply : change.invalidate).run();
      } catch (RuntimeException e) { // the caller would take it for a rollback
        System.getLogger("io.github.assenttx").log(Level.ERROR, "cannot update the cache after the transaction of " + method, e);
      }
    }
  }
}
