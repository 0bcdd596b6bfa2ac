// Lets the application's own COMMIT decide a submission:
//
//   local work --> submit with decided_by --> run the mark --> COMMIT --> request the commit, which calls the agent's check
//
// A failure before COMMIT rolls the local transaction back, so nothing can commit. After that, only the check knows.
import { type Api, asTransaction } from "./api.js";
import { Attempt, COMPLETION_MS } from "./attempt.js";
import { Deadline } from "./deadline.js";
import { Aborted, LocalCommitLost, messageOf, OutcomeUnknown, Rejected, Replayed, UsageError } from "./errors.js";
import { asHolder, awaitHolder } from "./idempotency.js";
import type { Ids } from "./ids.js";
import { isObject, parse, stringify } from "./json.js";
import type { Local } from "./local.js";
import { inside } from "./nesting.js";
import type { Scope } from "./nodes.js";
import { encodeOperation, isAborted, isDecided, type Operation, type Transaction } from "./transaction.js";

const CHECK_MS = 20_000;

export type LocalWork<Db, T> = (db: Db, operations: Operation[]) => T | PromiseLike<T>;

export interface LocalRequest {
  /** The submission, without its id and operations. */
  fields: { idempotency_key?: string; decided_by: { service: string; locks?: object[] } };
  wait: "decided" | undefined;
  /** Starts the deadline, which must not include the local work. */
  newScope(): Scope;
}

const markOf = (t: Transaction): string | undefined => (t as { mark?: { sql?: string } }).mark?.sql;

function rejectLateOperation(): never {
  throw new UsageError("an operation was added after its function had returned, and will not run: add the missing await");
}

/** Returns an array that stores copies, because the application may reuse its objects before they are submitted. */
function newOperationList(): Operation[] {
  return new Proxy<Operation[]>([], {
    set: (list, name, value: unknown) => Reflect.set(list, name, isObject(value) ? parse(stringify(value)) : value),
  });
}

/** Returns a handle whose nested transactions drop their operations when they roll back. */
function followSavepoints<Db>(db: Db, method: string | undefined, operations: Operation[]): Db {
  if (!method) return db;
  const handle = db as Db & object;
  const nest: unknown = Reflect.get(handle, method);
  if (typeof nest !== "function") return db;
  const nested = async (work: unknown, ...options: unknown[]): Promise<unknown> => {
    const count = operations.length;
    const followed =
      typeof work === "function" ? (inner: Db): unknown => work(followSavepoints(inner, method, operations)) : work;
    try {
      return await nest.call(db, followed, ...options);
    } catch (error) {
      operations.splice(count);
      throw error;
    }
  };
  return new Proxy(handle, { get: (target, name) => (name === method ? nested : Reflect.get(target, name)) });
}

/** One local transaction and its submission. Neither its id nor its mark is ever used in another. */
export class LocalCommit {
  readonly #api: Api;
  readonly #ids: Ids;
  readonly #request: LocalRequest;
  /** Set once the coordinator may know the submission. */
  #sent: { id: string; scope: Scope; response?: Transaction } | undefined;
  #marked = false;

  constructor(api: Api, ids: Ids, request: LocalRequest) {
    this.#api = api;
    this.#ids = ids;
    this.#request = request;
  }

  async run<Db, T>(local: Local<Db>, work: LocalWork<Db, T>): Promise<T> {
    let performed: Promise<T> | undefined;
    let failure: { error: unknown } | undefined;
    try {
      await local.transaction(async (db) => {
        if (performed) throw new UsageError("transaction must call its function only once: retry the whole commit instead");
        performed = this.#perform(local, db, work);
        await performed;
      });
    } catch (error) {
      failure = { error };
    }
    if (!performed) throw failure?.error ?? new UsageError("transaction must call its function");
    // The requests below wait for the local transaction, which has ended by now.
    const value = await performed.catch(async (error: unknown) => {
      throw await this.#release(error);
    });
    if (this.#marked) await this.#confirm(failure);
    else if (failure) throw failure.error;
    return value;
  }

  /** Returns whether the submission lost a conflict, once its actions are undone. */
  async mayRetry(): Promise<boolean> {
    if (!this.#sent?.response?.abort?.retry) return false;
    const { id, scope, response } = this.#sent;
    return new Attempt(this.#api, scope, id).undone(response);
  }

  async #perform<Db, T>(local: Local<Db>, db: Db, work: LocalWork<Db, T>): Promise<T> {
    const operations = newOperationList();
    const value = await inside(`on ${local.service}`, () =>
      work(followSavepoints(db, local.nestedMethod, operations), operations),
    );
    await local.flush?.(db);
    Object.freeze(Object.defineProperty(operations, "push", { value: rejectLateOperation }));
    const { fields, newScope } = this.#request;
    const scope = newScope();
    scope.deadline.signal?.throwIfAborted();
    if (operations.length === 0 && !fields.idempotency_key && !fields.decided_by.locks?.length) return value;
    const mark = await this.#ids.use(fields.idempotency_key, undefined, (id) => this.#submit(scope, id, operations));
    await local.execute(db, mark);
    this.#marked = true;
    return value;
  }

  /** Returns the mark. */
  async #submit(scope: Scope, id: string, operations: Operation[]): Promise<string> {
    const { fields } = this.#request;
    const key = fields.idempotency_key;
    const response = await this.#api.call(scope, {
      path: "/v1/transactions",
      adds: "transaction",
      body: { id, operations: operations.map(encodeOperation), wait: "decided", ...fields },
      key,
      onUnanswered: async () => (this.#sent = { id, scope }),
      accept: (body) => asHolder(body, id, key) ?? asTransaction(body, id, (t) => isDecided(t) || Boolean(markOf(t))),
    });
    this.#sent = { id, scope, response };
    if (response.id !== id) throw new Replayed(response);
    if (isAborted(response)) throw new Aborted(id, response.abort);
    if (isDecided(response)) throw new OutcomeUnknown(id, "an operator has committed it, but its local work is rolled back");
    return markOf(response)!;
  }

  /** Follows a local rollback, so that the other services need not wait for the idle timeout. It returns the caller's error. */
  async #release(error: unknown): Promise<unknown> {
    if (!this.#sent) return error;
    const { id, scope, response } = this.#sent;
    if (error instanceof Replayed && !this.#request.wait) {
      const deadline = new Deadline(COMPLETION_MS, scope.deadline.signal);
      return new Replayed(await awaitHolder(this.#api, { ...scope, deadline }, error.transaction));
    }
    if (!response || !isDecided(response)) await new Attempt(this.#api, scope, id).sendLast("rollback");
    if (error instanceof Rejected && error.reason === "OUTCOME_UNKNOWN")
      return new Aborted(id, { reason: "CLIENT_ROLLBACK", message: "the mark did not arrive in time" }, { cause: error });
    return error;
  }

  /** Throws unless the check finds the commit. A COMMIT that reported a `failure` may still have succeeded. */
  async #confirm(failure: { error: unknown } | undefined): Promise<void> {
    const { id, scope } = this.#sent!;
    const deadline = new Deadline(CHECK_MS); // without the signal: it is too late to cancel
    try {
      await new Attempt(this.#api, { ...scope, deadline }, id).commit(this.#request.wait);
    } catch (error) {
      if (error instanceof Aborted) throw failure ? failure.error : new LocalCommitLost(id, error.message);
      const local = failure ? `failed with "${messageOf(failure.error)}"` : "succeeded";
      throw new OutcomeUnknown(id, `the local COMMIT ${local}, and the check has not responded: ${messageOf(error)}`);
    }
  }
}
