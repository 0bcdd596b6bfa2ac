import { UsageError } from "./errors.js";
import { encodeOperation, type Lock, type LockMode, type Operation } from "./transaction.js";

export interface StepBody {
  operations?: object[];
  locks?: readonly { service: string; key: string }[];
}

/** Sends the steps of a transaction. */
export interface Steps {
  readonly id: string;
  readonly trace: Record<string, string> | undefined;
  readonly signal: AbortSignal;
  /** Returns the tokens for a request to another service. */
  beginCall(): string[];
  /** Sends a step, and returns what `pick` makes of its results. */
  step<T>(route: "operations" | "locks", body: StepBody, pick: (results: unknown[]) => T): Promise<T>;
}

export interface StepOptions {
  /** The keys to lock first. An operation without keys locks its whole service, unless that declares its operations. */
  locks?: readonly Lock[];
}

/**
 * The transaction inside `run` or `join`. Await every step before the function returns.
 *
 * A step throws `Rejected` if it changed nothing, and the function may then continue. It throws `Aborted` if the
 * transaction can no longer commit, and catching that changes nothing.
 *
 * In an own branch, a rollback to a savepoint around a step fails the transaction with `UsageError`, unless the step only
 * locks or reads.
 */
export class Tx<Db = never> {
  readonly #steps: Steps;
  readonly #db: Db | undefined;

  /** @internal */
  constructor(steps: Steps, db?: Db) {
    this.#steps = steps;
    this.#db = db;
  }

  get id(): string {
    return this.#steps.id;
  }

  /** Aborts when the transaction does, or the call's `signal`. Pass it to `fetch` and other slow calls; `db` needs none. */
  get signal(): AbortSignal {
    return this.#steps.signal;
  }

  /** The own branch. Work on any other connection is outside the transaction. */
  get db(): Db {
    if (this.#db === undefined)
      throw new UsageError('tx.db needs an own branch: name its keys, as in run({ locks: ["orders/1"] }, …)');
    return this.#db;
  }

  /**
   * The headers with which a called service can `join` this transaction. Call this for each request, where you send it. If
   * the service writes, a rollback to a savepoint from before that place fails the transaction with `UsageError`.
   */
  headers(): Record<string, string> {
    const tokens = this.#steps.beginCall().join(",");
    return { ...this.#steps.trace, "Assent-Transaction": this.id, ...(tokens && { "Assent-Call": tokens }) };
  }

  /**
   * Locks the keys, and schedules an operation. It runs before this transaction's next `now` at the same service, or else at
   * the commit.
   *
   * Until then, nothing else sees its writes: not `db`, a direct query, a service that you call, or another service on the
   * same database. If one of those needs them, write with `now`.
   */
  defer(service: string, payload: unknown, options?: StepOptions): Promise<void> {
    return this.#add({ ...options, service, payload }, () => undefined);
  }

  /**
   * Locks the keys, runs an operation now, and returns its result. The service needs an `execute` endpoint.
   *
   * The operations that were deferred at the same service run first. If one of them is refused, this step throws `Aborted`.
   */
  now<Result = unknown>(service: string, payload: unknown, options?: StepOptions): Promise<Result> {
    return this.#add({ ...options, service, payload, when: "now" }, ([result]) => result as Result);
  }

  /** Runs an action now, and returns its result. Its undo (compensation) runs if the transaction aborts. */
  act<Result = unknown>(
    service: string,
    action: string,
    payload: unknown,
    options?: Pick<Operation, "locks" | "attempts">,
  ): Promise<Result> {
    return this.#add({ ...options, service, action, payload, when: "now" }, ([result]) => result as Result);
  }

  /** Schedules an action to run after the commit. It is retried until it succeeds, and `run` does not wait for it. */
  afterCommit(service: string, action: string, payload: unknown, options?: Pick<Operation, "order" | "delayMs">): Promise<void> {
    return this.#add({ ...options, service, action, payload, when: "after_commit" }, () => undefined);
  }

  /** Adds several operations in one step. It returns one result for each, which is null for those that run later. */
  do(operations: readonly Operation[]): Promise<unknown[]> {
    return this.#steps.step("operations", { operations: operations.map(encodeOperation) }, (results) => results);
  }

  /**
   * Locks keys without running an operation.
   *
   * Above READ COMMITTED, `db` has taken its snapshot by now. A new key of its service therefore does not protect its reads,
   * and fails the transaction with `UsageError`. Name that key in the `locks` of `run` or `join`.
   */
  lock(locks: readonly { service: string; key: string; mode?: LockMode }[]): Promise<void> {
    if (locks.length === 0) return Promise.resolve();
    return this.#steps.step("locks", { locks }, () => undefined);
  }

  #add<T>(operation: Operation, pick: (results: unknown[]) => T): Promise<T> {
    return this.#steps.step("operations", { operations: [encodeOperation(operation)] }, pick);
  }
}
