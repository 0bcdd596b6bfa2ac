package io.github.assenttx;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;

/**
 * Shares a pool among branches. Each kind leaves a connection for the kinds that it may wait for: a transaction that begins here waits for
 * joins, and both wait for keys, whose holders need the participant. All of them leave one for work outside branches.
 */
final class Admission {
  private static final int MIN_POOL_SIZE = 3;

  private final int poolSize;
  private final Permits branches;
  private final Permits own;
  private final Permits initiators;
  private final Set<Thread> holders = ConcurrentHashMap.newKeySet();
  private boolean hasParticipant;

  enum Kind { INITIATOR, JOIN, PARTICIPANT }

  private static final class Permits extends Semaphore {
    private static final long serialVersionUID = 1L;

    Permits(int count) {
      super(count, true);
    }

    void removeOne() {
      reducePermits(1);
    }
  }

  Admission(int poolSize) {
    if (poolSize < MIN_POOL_SIZE) {
      throw new IllegalArgumentException("the pool needs at least 3 connections, because two are kept free for other branches and commits");
    }
    this.poolSize = poolSize;
    this.branches = new Permits(poolSize - 1);
    this.own = new Permits(poolSize - 1);
    this.initiators = new Permits(poolSize - 2);
  }

  /** Keeps one connection from own branches. The smallest pool can spare only the one for work outside branches. */
  synchronized void addParticipant() {
    if (hasParticipant) {
      return;
    }
    hasParticipant = true;
    if (poolSize == MIN_POOL_SIZE) {
      branches.release();
    } else {
      own.removeOne();
      initiators.removeOne();
    }
  }

  /** Returns whether a participant's branches leave one of the pool's connections free. */
  boolean leavesConnection() {
    return poolSize > MIN_POOL_SIZE;
  }

  /** Admits a branch, and returns the task that frees its place, or null if the deadline passes first. */
  @Nullable Runnable acquire(Kind kind, Deadline deadline) {
    Thread thread = Thread.currentThread();
    boolean outermost = holders.add(thread);
    List<Permits> needed = switch (kind) {
      // A transaction that begins in an after-commit hook must not queue behind the one that runs the hook.
      case INITIATOR -> outermost ? List.of(initiators, own, branches) : List.of(own, branches);
      case JOIN -> List.of(own, branches);
      case PARTICIPANT -> List.of(branches);
    };
    List<Permits> held = new ArrayList<>();
    Runnable release = () -> {
      held.forEach(Permits::release);
      if (outermost) {
        holders.remove(thread);
      }
    };
    for (Permits permits : needed) {
      if (!deadline.acquire(permits)) {
        release.run();
        return null;
      }
      held.add(permits);
    }
    return release;
  }
}
