// Above READ COMMITTED, an own branch reads a snapshot that it takes before its function runs. A key that the function
// locks comes too late: the key's previous holder may have committed since the snapshot. That is not rejected, because a
// function that locks a key only to insert its row is correct.
//
// Only `Tx.lock` can lock a key late. The branch's service accepts no other operation, and its agent has no actions.
import type { Lock } from "./transaction.js";

const WHOLE_SERVICE = "/";

/** Reports a client's first late lock. */
export class LateLockReport {
  #hasWarned = false;

  warn(service: string, key: string): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    process.emitWarning(
      "LATE_LOCK: an own branch locked a key after it had taken its snapshot, so it may read stale data: " +
        `name the key in the branch's locks, or use the isolation level READ COMMITTED (service ${service}, key ${key})`,
      "AssentWarning",
    );
  }
}

/** The snapshot of an own branch, and the keys that were locked in time for it. */
export class Snapshot {
  readonly #service: string;
  readonly #early: Set<string>;
  readonly #report: LateLockReport;

  constructor(service: string, locks: readonly Lock[], report: LateLockReport) {
    const keys = locks.map((lock) => (typeof lock === "string" ? lock : lock.key));
    this.#service = service;
    this.#early = new Set(keys.length > 0 ? keys : [WHOLE_SERVICE]);
    this.#report = report;
  }

  /** Reports a late one among the locks that `Tx.lock` has acquired. */
  noteLocks(locks: readonly { service: string; key: string }[]): void {
    for (const { service, key } of locks) {
      if (service === this.#service && !this.#covers(key)) this.#report.warn(service, key);
    }
  }

  /** Whether the key, or one above it, was locked in time. The mode does not matter, because every mode keeps writers out. */
  #covers(key: string): boolean {
    while (!this.#early.has(key)) {
      const end = key.lastIndexOf("/");
      if (end < 0) return this.#early.has(WHOLE_SERVICE);
      key = key.slice(0, end);
    }
    return true;
  }
}
