import { checkMessages } from "./messages.js";

/** A lock key, such as `"accounts/1"`. It covers every key below it, and is exclusive by default. */
export type Lock = string | { key: string; mode?: LockMode };

export type LockMode = "exclusive" | "shared" | "update";

/** Work for one service: an operation that the service prepares, or an action. */
export interface Operation {
  service: string;
  /** Any JSON value. A `bigint` is sent as a number with all its digits. */
  payload: unknown;
  locks?: readonly Lock[];
  /** The name of an action. One with an undo runs before the decision, and any other after the commit. */
  action?: string;
  when?: "now" | "prepare" | "before_commit" | "after_commit";
  /** Identifies this operation in the `after` of later operations in the same request. */
  name?: string;
  after?: readonly string[];
  /** Limits the calls of an action before the decision. */
  attempts?: number;
  /** Postpones an action after the commit. */
  delayMs?: number;
  /** After-commit actions with the same service and order key are delivered one at a time, in commit order. */
  order?: string;
}

/** The coordinator's view of a transaction, as in the REST API. */
export interface Transaction {
  id: string;
  state: "active" | "preparing" | "committing" | "committed" | "aborting" | "aborted" | (string & {});
  abort?: Abort;
  /** With `results_omitted`, reading this throws `ResultsOmittedError`. */
  branches?: Branch[];
  /** The response lacks the branches, because only the outcome of the idempotency key is still known. */
  results_omitted?: boolean;
  labels?: Record<string, string>;
  idempotency_key?: string;
  /** A participant's outcome differs from the decision. */
  hazard?: boolean;
  restored?: boolean;
  /** The id or the idempotency key had been submitted before, and this is the original outcome. */
  replayed?: boolean;
  began_at?: string;
  decided_at?: string;
  ended_at?: string;
}

export interface Abort {
  reason: string;
  message?: string;
  /** The refusing service's own stable code. */
  code?: string;
  /** See `Aborted.position`. */
  position?: number;
  service?: string;
  retry?: boolean;
}

/** The part of a transaction at one service, or one action. */
export interface Branch {
  service: string;
  state: string;
  action?: string;
  when?: string;
  /** The result of an action. Reading it throws `ResultsOmittedError` if the response lacks it. */
  result?: unknown;
  /** The results of the operations. Reading them throws `ResultsOmittedError` if the response lacks them. */
  results?: unknown[];
  /** Unless this is set, `result` and `results` can be read. */
  results_omitted?: boolean;
  last_error?: string;
}

/** Whether the decision is to commit. A decision never changes. */
export const isCommitted = (t: Transaction): boolean => t.state === "committing" || t.state === "committed";

/** Whether the decision is to abort. */
export const isAborted = (t: Transaction): boolean => t.state === "aborting" || t.state === "aborted";

export const isDecided = (t: Transaction): boolean => isCommitted(t) || isAborted(t);

export const duration = (ms: number | undefined): string | undefined => (ms === undefined ? undefined : `${Math.ceil(ms)}ms`);

const UNIT_MS: Record<string, number> = { h: 3_600_000, m: 60_000, s: 1000, ms: 1 };

/** Returns the milliseconds of a duration in a response, such as `1m30.5s` or `250ms`. */
export function parseDuration(text: string): number {
  const parts = [...text.matchAll(/([\d.]+)(ms|[hms])/g)].map(([, number, unit]) => Number(number) * UNIT_MS[unit!]!);
  return Math.round(parts.reduce((sum, ms) => sum + ms, 0));
}

export const encodeLocks = (locks: readonly Lock[] | undefined): object[] | undefined =>
  locks?.map((lock) => (typeof lock === "string" ? { key: lock } : lock));

export function encodeOperation({ locks, delayMs, ...rest }: Operation): object {
  return { ...checkMessages(rest), payload: rest.payload ?? null, locks: encodeLocks(locks), delay: duration(delayMs) };
}
