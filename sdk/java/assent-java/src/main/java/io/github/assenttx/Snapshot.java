package io.github.assenttx;

import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;

/**
 * The snapshot of an own branch, and the keys that were locked in time for it.
 *
 * <p>Above READ COMMITTED, an own branch reads a snapshot that it takes before its function runs. A key that the function locks comes too
 * late: the key's previous holder may have committed since the snapshot. That is not rejected, because a function that locks a key only to
 * insert its row is correct.
 *
 * <p>Only {@link Tx#lock} can lock a key late. The branch's service accepts no other operation, and its agent has no actions.
 */
final class Snapshot {
  private static final String WHOLE_SERVICE = "/";

  private final String service;
  private final Set<String> early;
  private final BranchWarnings report;

  Snapshot(String service, List<Lock> locks, BranchWarnings report) {
    this.service = service;
    this.early = locks.isEmpty() ? Set.of(WHOLE_SERVICE) : locks.stream().map(Lock::key).collect(Collectors.toSet());
    this.report = report;
  }

  /** Reports a late one among the locks that {@link Tx#lock} has acquired. */
  void noteLocks(String lockedService, List<Lock> locks) {
    for (Lock lock : locks) {
      if (lockedService.equals(service) && !covers(lock.key())) {
        report.lateLock(service, lock.key());
      }
    }
  }

  /** Returns whether the key, or one above it, was locked in time. The mode does not matter, because every mode keeps writers out. */
  private boolean covers(String key) {
    while (!early.contains(key)) {
      int end = key.lastIndexOf('/');
      if (end < 0) {
        return early.contains(WHOLE_SERVICE);
      }
      key = key.substring(0, end);
    }
    return true;
  }
}
