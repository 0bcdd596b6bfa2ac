// Ends a handler's lock waits in a database whose functions could catch a lock timeout. The work then runs without one, and
// the SDK has the server cancel a statement that has waited too long. See "Watching lock waits" in sdk/sql/README.md.
// While those checks hang or fail, the protocol's cancel request limits each statement instead.
import { type Connection, serverError } from "./database.js";
import { Deadline, ignore } from "./deadline.js";
import type { Lanes } from "./lanes.js";

const DEFAULT_LOCK_TIMEOUT_MS = 2000;
/** A check that takes longer is waiting for a connection, and will no longer find the transaction waiting. */
const LAST_CHECK_MS = 1000;
const REPORT_INTERVAL_MS = 60_000;
const GUARD_INTERVAL_MS = 1000;
const QUERY_CANCELED = "57014";

/** Tests shorten these. `uncheckedMs` equals the statement timeout of work that is not watched. */
export const limits = { slowCheckMs: 4000, uncheckedMs: 20_000 };

/** Replaces the error of a statement that the watcher has canceled. */
class LockTimeout extends Error {
  readonly code = "55P03";
  readonly severity = "ERROR"; // with `code`, this makes it a server's error

  constructor(cause: unknown) {
    super("canceling statement due to lock timeout", { cause });
  }
}

interface Check {
  canceled: boolean;
  again_ms: number;
}

interface Watch {
  readonly argument: string;
  readonly ended: AbortSignal;
  /** Infinite unless a check is in flight. */
  checkBegan: number;
  /** When the first check after the last successful one began. */
  uncheckedSince: number;
  hasCanceled: boolean;
}

/** Watches the lock waits of one participant's calls. */
export class LockWatcher {
  readonly #lanes: Lanes<unknown>;
  readonly #timeoutMs: number;
  readonly #report: (message: string, error: unknown) => void;
  #reportedAt = -Infinity;
  #latestCheck: Promise<unknown> = Promise.resolve();

  constructor(lanes: Lanes<unknown>, timeoutMs: number | undefined, report: (message: string, error: unknown) => void) {
    this.#lanes = lanes;
    this.#timeoutMs = Math.max(timeoutMs ?? DEFAULT_LOCK_TIMEOUT_MS, 1);
    this.#report = report;
  }

  /** Calls `work`, which must not end its transaction. Nothing can cancel a statement that is sent after this has ended. */
  async during<T>(argument: string | undefined, connection: Connection<unknown>, work: () => Promise<T>): Promise<T> {
    if (argument === undefined) return work();
    const ended = new AbortController();
    const watch: Watch = { argument, ended: ended.signal, checkBegan: Infinity, uncheckedSince: Infinity, hasCanceled: false };
    const checking = this.#checkUntilEnded(watch);
    const guarding = this.#guardUntilEnded(watch, connection);
    try {
      return await work().finally(() => {
        ended.abort();
        return Promise.all([new Deadline(LAST_CHECK_MS).race(checking), guarding]);
      });
    } catch (error) {
      throw watch.hasCanceled && serverError(error)?.sqlstate === QUERY_CANCELED ? new LockTimeout(error) : error;
    }
  }

  async #checkUntilEnded(watch: Watch): Promise<void> {
    const untilEnded = new Deadline(Infinity, watch.ended);
    for (let waitMs = this.#timeoutMs; ;) {
      await untilEnded.sleep(waitMs);
      if (watch.ended.aborted) return;
      watch.checkBegan = performance.now();
      watch.uncheckedSince = Math.min(watch.uncheckedSince, watch.checkBegan);
      const check = await this.#checkInTurn(watch).catch((error: unknown) => this.#reportFailure(error));
      watch.checkBegan = Infinity;
      if (check) watch.uncheckedSince = Infinity;
      if (check?.canceled) watch.hasCanceled = true;
      waitMs = check?.again_ms ?? this.#timeoutMs;
    }
  }

  /** Limits the running statement while no check succeeds. Blocked work may hold all of a pooler's connections. */
  async #guardUntilEnded(watch: Watch, connection: Connection<unknown>): Promise<void> {
    const untilEnded = new Deadline(Infinity, watch.ended);
    for (;;) {
      await untilEnded.sleep(GUARD_INTERVAL_MS);
      if (watch.ended.aborted) return;
      const now = performance.now();
      if (now - watch.checkBegan > limits.slowCheckMs)
        this.#reportFailure(new Error("the check gets no connection, so a pooler's pool is probably full"));
      if (Math.min(now - watch.uncheckedSince, connection.statementAgeMs) < limits.uncheckedMs) continue;
      watch.hasCanceled = true;
      await connection.cancel().catch((error: unknown) => this.#reportFailure(error));
    }
  }

  /** Checks run one at a time, so that those that hang cannot take all connections for commits. */
  #checkInTurn(watch: Watch): Promise<Check | undefined> {
    const check = this.#latestCheck.then(() => this.#check(watch.ended, watch.argument));
    this.#latestCheck = check.catch(ignore);
    return check;
  }

  async #check(ended: AbortSignal, watch: string): Promise<Check | undefined> {
    if (ended.aborted) return undefined;
    const connection = await this.#lanes.finish();
    if (!connection) throw new Error("no database connection is available");
    try {
      if (ended.aborted) return undefined;
      return JSON.parse(await connection.query("SELECT assent_v1.cancel_overdue($1)", [watch])) as Check;
    } finally {
      connection.release();
    }
  }

  #reportFailure(error: unknown): undefined {
    if (performance.now() - this.#reportedAt < REPORT_INTERVAL_MS) return;
    this.#reportedAt = performance.now();
    this.#report(
      "cannot check a handler's lock wait, so its statement is canceled after 20 s: the login role needs to read " +
        "pg_locks and call pg_cancel_backend, and needs a free connection (logged at most once a minute)",
      error,
    );
  }
}
