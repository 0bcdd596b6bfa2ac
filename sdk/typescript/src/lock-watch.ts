// Ends a handler's lock waits in a database whose functions could catch a lock timeout. The work then runs without one, and
// the SDK has the server cancel a statement that has waited too long. See "Watching lock waits" in sdk/sql/README.md.
import { serverError } from "./database.js";
import { Deadline } from "./deadline.js";
import type { Lanes } from "./lanes.js";

const DEFAULT_LOCK_TIMEOUT_MS = 2000;
/** A check that takes longer is waiting for a connection, and will no longer find the transaction waiting. */
const LAST_CHECK_MS = 1000;
const REPORT_INTERVAL_MS = 60_000;
const QUERY_CANCELED = "57014";

/** Replaces the error of a statement that a check has canceled. */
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

/** Watches the lock waits of one participant's calls. */
export class LockWatcher {
  readonly #lanes: Lanes<unknown>;
  readonly #timeoutMs: number;
  readonly #report: (message: string, error: unknown) => void;
  #reportedAt = -Infinity;

  constructor(lanes: Lanes<unknown>, timeoutMs: number | undefined, report: (message: string, error: unknown) => void) {
    this.#lanes = lanes;
    this.#timeoutMs = Math.max(timeoutMs ?? DEFAULT_LOCK_TIMEOUT_MS, 1);
    this.#report = report;
  }

  /** Calls `work`, which must not end its transaction. No check can cancel a statement that is sent after this has ended. */
  async during<T>(watch: string | undefined, work: () => Promise<T>): Promise<T> {
    if (watch === undefined) return work();
    const ended = new AbortController();
    let hasCanceled = false;
    const checking = this.#checkUntil(ended.signal, watch, () => (hasCanceled = true));
    try {
      return await work().finally(() => {
        ended.abort();
        return new Deadline(LAST_CHECK_MS).race(checking);
      });
    } catch (error) {
      throw hasCanceled && serverError(error)?.sqlstate === QUERY_CANCELED ? new LockTimeout(error) : error;
    }
  }

  async #checkUntil(ended: AbortSignal, watch: string, onCanceled: () => void): Promise<void> {
    const untilEnded = new Deadline(Infinity, ended);
    for (let waitMs = this.#timeoutMs; ;) {
      await untilEnded.sleep(waitMs);
      if (ended.aborted) return;
      const check = await this.#check(ended, watch).catch((error: unknown) => this.#reportFailure(error));
      if (check?.canceled) onCanceled();
      waitMs = check?.again_ms ?? this.#timeoutMs;
    }
  }

  async #check(ended: AbortSignal, watch: string): Promise<Check | undefined> {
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
      "cannot check a handler's lock wait, so it keeps waiting: the login role needs to read pg_locks and call " +
        "pg_cancel_backend, and needs a free connection (logged at most once a minute)",
      error,
    );
  }
}
