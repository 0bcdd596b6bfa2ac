import type { Abort, Transaction } from "./transaction.js";

/** The transaction did not commit, and never will. */
export class Aborted extends Error {
  override readonly name = "Aborted";
  readonly id: string;
  /** A stable code, such as `VOTED_NO`. */
  readonly reason: string;
  /** The refusing service's own stable code, such as `insufficient`, if it gave one. */
  readonly code: string | undefined;
  /**
   * Which of the transaction's operations at `service` was refused, counting from 0, if that is known.
   * With `ACTION_REFUSED` it counts that service's actions, and otherwise its other operations.
   */
  readonly position?: number | undefined;
  /** The service that caused the abort, if one did. */
  readonly service: string | undefined;
  /** Whether the same work may succeed in a new transaction. */
  readonly retry: boolean;

  constructor(id: string, abort: Abort | undefined, options?: ErrorOptions) {
    const { reason = "UNSPECIFIED", message = "", code, position, service, retry = false } = abort ?? {};
    super(`transaction ${id} aborted: ${reason}${service ? ` at ${service}` : ""}${message && `: ${message}`}`, options);
    this.id = id;
    this.reason = reason;
    this.code = code;
    this.position = position;
    this.service = service;
    this.retry = retry;
  }
}

/** The request changed nothing. */
export class Rejected extends Error {
  override readonly name = "Rejected";
  /**
   * The coordinator's stable code, or `UNREACHABLE` if no coordinator accepted the request in time, or `CANCELED` if the
   * signal ended the call. The signal's reason is then the `cause`.
   */
  readonly reason: string;
  /** What to do about it. */
  readonly hint: string | undefined;
  /** Further facts, such as the `field` or the `limit`. */
  readonly details: Readonly<Record<string, string>>;

  constructor(reason: string, message: string, details: Record<string, string> = {}, options?: ErrorOptions) {
    super(`${reason}: ${message}${details.hint ? ` (${details.hint})` : ""}`, options);
    this.reason = reason;
    this.hint = details.hint;
    this.details = details;
  }
}

/** The work is done: another call with the same idempotency key has committed, so this one has no value to return. */
export class Replayed extends Error {
  override readonly name = "Replayed";
  /** The transaction that committed. */
  readonly transaction: Transaction;

  constructor(transaction: Transaction) {
    super(
      `transaction ${transaction.id} has already committed with the idempotency key ${JSON.stringify(transaction.idempotency_key)}`,
    );
    this.transaction = transaction;
  }
}

/**
 * The transaction may have committed. Look it up with `get(id)`, or submit it again with the same id. If the call had
 * an idempotency key, repeat it instead: the work may have committed under another id.
 */
export class OutcomeUnknown extends Error {
  override readonly name = "OutcomeUnknown";
  readonly id: string;

  constructor(id: string, why: string) {
    super(`the outcome of transaction ${id} is unknown: ${why}`);
    this.id = id;
  }
}

/**
 * The database confirmed the local COMMIT, but the transaction aborted at all other services. A failover has lost the
 * commit, or the application writes to a copy of the agent's database, or an operator forced the abort. Do not retry.
 */
export class LocalCommitLost extends Error {
  override readonly name = "LocalCommitLost";
  readonly id: string;

  constructor(id: string, abort: string) {
    super(`the local COMMIT succeeded, but ${abort}; check the local rows before you repeat the work`);
    this.id = id;
  }
}

/** The program read results that the coordinator's response lacks. The transaction itself has not failed. */
export class ResultsOmittedError extends Error {
  override readonly name = "ResultsOmittedError";
  readonly id: string;
  /** Undefined if the response lacks all branches. */
  readonly service: string | undefined;
  /** If true, read the results from the service, and do not repeat the work. If false, the response was sent before the decision. */
  readonly committed: boolean;

  constructor(id: string, service: string | undefined, committed: boolean) {
    const what = service ? `the results of "${service}"` : "its branches and their results";
    super(
      committed
        ? `transaction ${id} has committed, but the response lacks ${what}: read them from the service, and do not repeat the work`
        : `the response for transaction ${id} lacks ${what}`,
    );
    this.id = id;
    this.service = service;
    this.committed = committed;
  }
}

const REFUSAL_CODE = /^[\w.-]{1,64}$/;

/** Throw this from an operation or an action to abort its transaction. The client sees the message and the code. */
export class Refusal extends Error {
  override readonly name = "Refusal";
  /** Whether the client should run its function again. It applies to operations only. */
  readonly retryable: boolean;
  /** The client's `Aborted.code`. A subclass may use this name for another type, so only a string is sent. */
  declare readonly code?: unknown;

  constructor(message: string, options?: ErrorOptions & { retryable?: boolean; code?: string }) {
    super(message, options);
    this.retryable = options?.retryable ?? false;
    const code = options?.code;
    if (code === undefined) return;
    if (typeof code !== "string" || !REFUSAL_CODE.test(code))
      throw new UsageError('the code of a refusal must be 1 to 64 ASCII letters, digits, "_", "." or "-", as in "insufficient"');
    this.code = code;
  }
}

/**
 * A refusal that the provider has stored under the call's idempotency key, and repeats for that key, such as a declined card.
 * From an external action, it states that no attempt has taken effect, or ever will. Anywhere else, it is a plain refusal.
 */
export class Declined extends Refusal {}

/** Returns the members that describe a refusal in the participant protocol. */
export function encodeRefusal({ message, code }: Refusal): { reason: string; code?: string } {
  return { reason: message.toWellFormed(), code: typeof code === "string" && REFUSAL_CODE.test(code) ? code : undefined };
}

/** The SDK was called or configured incorrectly. The message says how. */
export class UsageError extends Error {
  override readonly name = "UsageError";
}

export const RECOVERY_GUIDE = "docs/guides/migrations.md#if-the-tables-are-gone";

/** The tables in which Assent records outcomes are gone. */
export class TablesMissing extends UsageError {
  readonly reason = "TABLES_MISSING";
  readonly hint: string;

  constructor(cause: unknown) {
    const hint = `restore them, and exclude assent_* from your migrations: see ${RECOVERY_GUIDE}`;
    super(
      `TABLES_MISSING: Assent's tables are missing from this database or its search path; a migration tool may have dropped them: ${hint}`,
      { cause },
    );
    this.hint = hint;
  }
}

export function messageOf(error: unknown): string {
  if (error instanceof AggregateError && !error.message) return error.errors.map(messageOf).join("; ");
  return error instanceof Error ? error.message : String(error);
}
