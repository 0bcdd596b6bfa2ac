// The options of the client and of its calls.
import type { Database } from "./database.js";
import type { OptionNames } from "./options.js";
import type { ConnectionOptions } from "./settings.js";
import type { Lock } from "./transaction.js";

export interface AssentOptions<Db> extends ConnectionOptions {
  /** The application's database, for `tx.db` and `join`. `assent agent postgres` must serve it with the same role. */
  own?: Database<Db>;
  /**
   * Makes a local commit throw `Rejected` at once while the coordinator, the deciding agent or a service that must vote has been
   * down for 5 seconds. By default, each call waits until its deadline, and `commit` holds its connection meanwhile.
   */
  failFast?: boolean;
  /**
   * Makes a local commit return as soon as its COMMIT has succeeded, unless 64 are pending. The check is requested in the
   * background, so the operations take effect a moment later, and `LocalCommitLost` goes to `console.error` instead.
   */
  returnEarly?: boolean;
  /**
   * How many calls of `reserveFirst` for one database may have submitted and still lack a connection. Further calls wait before
   * they submit. Keep it well above the pool's size. Default: 128.
   */
  reserveFirstLimit?: number;
  /** Adds the current W3C trace context. With OpenTelemetry: `(headers) => propagation.inject(context.active(), headers)`. */
  trace?: (headers: Record<string, string>) => void;
}

export interface CallOptions {
  /** Ends the call early. Without it, a call gives up 10 seconds after the time that its transaction is allowed. */
  signal?: AbortSignal;
}

export interface SubmitOptions extends CallOptions {
  /** An id from `newId`. The same id with the same operations is executed once. */
  id?: string;
  /** As for `run`, but a duplicate returns the committed transaction, with `replayed` set. Use it instead of `id`. */
  idempotencyKey?: string;
  /**
   * The time allowed until the decision. If one of several services is down, the submission first waits up to as long again
   * before it begins. Default: 10 seconds, plus up to a minute for the timeouts of its actions.
   */
  timeoutMs?: number;
  /**
   * By default, the call waits up to a second for the participants to apply the commit. With `decided`, it does not wait.
   * With `completed`, it waits until its deadline. If the wait ends first, the state is still `committing`.
   */
  wait?: "decided" | "completed";
  /** Names and values by which to find the transaction later. */
  labels?: Record<string, string>;
}

export interface RunOptions extends CallOptions {
  /**
   * 1 to 255 bytes, such as `"order/4711"`; `undefined` is rejected. Only one of your transactions with this key commits.
   * A duplicate waits for it, and then throws `Replayed`, or `Rejected` with `IDEMPOTENCY_KEY_IN_USE` if it stays open.
   */
  idempotencyKey?: string;
  /** The time allowed for each try, until its decision. Default: 1 minute. */
  timeoutMs?: number;
  /** How long the coordinator waits for a client that has died. Default: 10 seconds. */
  idleTimeoutMs?: number;
  /** How often the function may be called. Default: 10. */
  tries?: number;
  /** With `decided`, do not wait up to a second for the participants to apply the commit. */
  wait?: "decided";
  /** Names and values by which to find the transaction later. */
  labels?: Record<string, string>;
}

export interface CommitOptions extends RunOptions {
  /** The time allowed from the submission until the local COMMIT. Default: as for `submit`. */
  timeoutMs?: number;
  /** Keys of the local service. A transaction that locks them sees both the local work and the operations, or neither. */
  locks?: readonly Lock[];
}

export interface OutcomeOptions extends CallOptions {
  /** How long to wait for a transaction that is still open. Default: 20 seconds. */
  timeoutMs?: number;
}

export interface OwnOptions extends CallOptions {
  /** The keys that the own branch locks. `["/"]` is the whole database. */
  locks: readonly Lock[];
}

export interface OwnRunOptions extends RunOptions, OwnOptions {
  /**
   * Names the own branch and its keys in the begin, which saves a request. The call then waits for its connection before it
   * begins, for at most `timeoutMs`. Every node must support this.
   */
  lockAtBegin?: boolean;
}

/** @internal */
export const CLIENT_OPTIONS: OptionNames<AssentOptions<unknown>> = {
  endpoints: true,
  token: true,
  tokenFile: true,
  certFile: true,
  keyFile: true,
  caFile: true,
  own: true,
  failFast: true,
  returnEarly: true,
  reserveFirstLimit: true,
  trace: true,
};

/**
 * All calls accept the same names, because the types let a program pass one object to several kinds of call.
 *
 * @internal
 */
export const CALL_OPTIONS: OptionNames<SubmitOptions & OwnRunOptions & CommitOptions & OutcomeOptions> = {
  idempotencyKey: true,
  id: true,
  timeoutMs: true,
  idleTimeoutMs: true,
  tries: true,
  wait: true,
  labels: true,
  locks: true,
  lockAtBegin: true,
  signal: true,
};
