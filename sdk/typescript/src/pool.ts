// The Database behind both adapters: a node-postgres pool.
import type { Pool, PoolClient, QueryResult } from "pg";
import { Calls } from "./awaited.js";
import { type Connection, type Database, type DatabaseOptions, isStatementError } from "./database.js";
import { type Deadline, ignore } from "./deadline.js";
import { UsageError } from "./errors.js";

/** The `query` method of a node-postgres client, in its forms that return a promise. */
export type Queryable = Pick<PoolClient, "query">;

/** Builds the user's handle. `verify` runs after the user's function, and throws if its work is incomplete. */
type Wrap<Db> = (client: Queryable) => { db: Db; verify?: () => void };

const ISOLATION_LEVELS = ["read committed", "repeatable read", "serializable"];
const admissions = new WeakMap<Pool, Admission>();

export function fromPool<Db>(
  pool: Pool,
  { service, isolation = "read committed" }: DatabaseOptions,
  wrap: Wrap<Db>,
): Database<Db> {
  if (typeof pool?.totalCount !== "number")
    throw new UsageError("the database must use a pg.Pool, because each branch needs a connection of its own");
  if (!ISOLATION_LEVELS.includes(isolation)) throw new UsageError(`isolation must be one of: ${ISOLATION_LEVELS.join(", ")}`);
  const size = pool.options.max;
  const admission = admissions.get(pool) ?? new Admission(size);
  admissions.set(pool, admission);
  // Without a listener, an idle connection that breaks ends the process. The pool discards it in any case.
  if (pool.listenerCount("error") === 0) pool.on("error", ignore);

  async function connect(spare: number, deadline: Deadline): Promise<Connection<Db> | undefined> {
    if (!(await admission.enter(spare, deadline))) return undefined;
    const connecting = pool.connect().then(
      (client) => new PoolConnection(client, isolation, wrap, admission),
      (error: unknown) => {
        admission.leave();
        throw error;
      },
    );
    const connection = await deadline.race(connecting);
    if (!connection) connecting.then((late) => late.release(), ignore);
    return connection;
  }
  return { service, size, connect };
}

/** Counts the connections that the SDK holds in one pool, and queues work that would take the spare ones. */
class Admission {
  readonly #size: number;
  readonly #waiting = new Set<{ limit: number; admit(): void }>();
  #held = 0;

  constructor(size: number) {
    this.#size = size;
  }

  enter(spare: number, deadline: Deadline): boolean | Promise<boolean> {
    const limit = Math.max(this.#size - spare, 1);
    if (this.#held < limit) {
      this.#held++;
      return true;
    }
    return new Promise((resolve) => {
      const end = (admitted: boolean): void => {
        cancel();
        this.#waiting.delete(waiter);
        resolve(admitted);
      };
      const waiter = { limit, admit: () => end(true) };
      const cancel = deadline.watch(Infinity, () => end(false));
      this.#waiting.add(waiter);
    });
  }

  leave(): void {
    for (const waiter of this.#waiting) {
      if (this.#held <= waiter.limit) return waiter.admit(); // it takes over the place
    }
    this.#held--;
  }
}

class PoolConnection<Db> implements Connection<Db> {
  readonly #client: PoolClient;
  readonly #isolation: string;
  readonly #wrap: Wrap<Db>;
  readonly #admission: Admission;
  readonly #onError = (): boolean => (this.#broken = true);
  #broken = false;
  /** An error arrives before the new transaction status, which is therefore unknown until another statement succeeds. */
  #statusUnknown = false;

  constructor(client: PoolClient, isolation: string, wrap: Wrap<Db>, admission: Admission) {
    this.#client = client.on("error", this.#onError); // the pool listens only while a connection is idle
    this.#isolation = isolation;
    this.#wrap = wrap;
    this.#admission = admission;
  }

  begin(enter: string, argument: string): Promise<string> {
    return this.query(
      `BEGIN ISOLATION LEVEL ${this.#isolation}; SELECT assent_v1.${enter}(${this.#client.escapeLiteral(argument)})`,
    );
  }

  async query(text: string, values?: (string | null)[]): Promise<string> {
    try {
      const results: QueryResult<unknown[]> | QueryResult<unknown[]>[] = await this.#client.query({
        text,
        values,
        rowMode: "array",
      });
      this.#statusUnknown = false;
      return String([results].flat().at(-1)?.rows[0]?.[0] ?? "");
    } catch (error) {
      this.#statusUnknown = true;
      if (!isStatementError(error)) this.#broken = true; // which includes 25006, from a standby
      throw error;
    }
  }

  async lend<T>(work: (db: Db) => T | PromiseLike<T>): Promise<T> {
    const client = this.#client;
    const calls = new Calls();
    let lent = true;
    // Statements are sent one at a time, so that each sees whether its predecessor ended the transaction.
    let queue: Promise<unknown> = Promise.resolve();
    const send = (args: unknown[]): unknown => {
      if (!lent) throw new UsageError("the statement was not sent, because its function has returned");
      if (client.getTransactionStatus() === "I") {
        throw new UsageError(
          "the function ended its local transaction, so this statement would commit by itself: remove the COMMIT or ROLLBACK",
        );
      }
      return Reflect.apply(client.query, client, args);
    };
    const query = (...args: unknown[]): Promise<unknown> => {
      if (!lent)
        throw new UsageError("db was used after its function returned, when its connection may serve another transaction");
      if (
        args.some((arg) => typeof arg === "function" || typeof (arg as { submit?: unknown } | undefined)?.submit === "function")
      ) {
        throw new UsageError("db.query returns a promise, and supports neither callbacks nor cursors");
      }
      const result = queue.then(() => send(args));
      // An error arrives before the new transaction status. An empty statement waits for that.
      queue = result.catch(() => (lent ? client.query("").catch(ignore) : undefined));
      return calls.track(result);
    };
    try {
      const { db, verify } = this.#wrap({ query } as Queryable);
      const value = await work(db);
      calls.assertAwaited("query");
      verify?.();
      return value;
    } finally {
      lent = false;
      await queue;
    }
  }

  release(): void {
    const discard = this.#broken || this.#statusUnknown || this.#client.getTransactionStatus() !== "I";
    this.#client.release(discard);
    this.#client.off("error", this.#onError);
    this.#admission.leave();
  }
}
