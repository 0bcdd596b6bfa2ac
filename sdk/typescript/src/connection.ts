// One node-postgres client, for as long as the SDK holds it.
import type { EventEmitter } from "node:events";
import { setImmediate } from "node:timers/promises";
import type { Client, PoolClient, QueryResult } from "pg";
import type { Adapter, Queryable } from "./adapter.js";
import { Calls } from "./awaited.js";
import { cancelStatement } from "./cancel.js";
import { type Connection, isStatementError, lacksTables, noteServerError, type WatchStatement } from "./database.js";
import { Deadline, ignore } from "./deadline.js";
import { Aborted, messageOf, TablesMissing, UsageError } from "./errors.js";
import { hasSnapshot } from "./isolation.js";
import { textOf } from "./statements.js";
import { excuse } from "./unhandled.js";

/** The waits before each cancel request. Most statements need none, and the server ignores one that arrives too early. */
const CANCEL_AFTER_MS = [50, 500, 1000, 2000];

export class PoolConnection<Db> implements Connection<Db> {
  isolation = "";
  readonly #begin: string;
  readonly #client: PoolClient;
  readonly #adapter: Adapter<Db>;
  readonly #onRelease: () => void;
  readonly #newClient: () => Client;
  readonly #isIdle: () => boolean;
  readonly #onError = (): boolean => (this.#broken = true);
  #broken = false;
  /** An error arrives before the new transaction status, which is therefore unknown until another statement succeeds. */
  #statusUnknown = false;
  #canceling = false;
  /** pg's `query_timeout` has rejected a statement, which the server may still be running. */
  #timedOut = false;
  #released = false;
  #interrupted: { reason: unknown } | undefined;
  #failedByInterrupt = false;
  /** Resolves when the latest statement has ended. */
  #statement: Promise<unknown> = Promise.resolve();
  #runningSince: number | undefined;

  constructor(
    client: PoolClient,
    isolation: string | undefined,
    adapter: Adapter<Db>,
    onRelease: () => void,
    newClient: () => Client,
  ) {
    this.#isIdle = watchIdle(client);
    this.#client = client.on("error", this.#onError); // the pool listens only while a connection is idle
    this.#begin = isolation ? `BEGIN ISOLATION LEVEL ${isolation}` : "BEGIN";
    this.#adapter = adapter;
    this.#onRelease = onRelease;
    this.#newClient = newClient;
  }

  get statementAgeMs(): number {
    return this.#runningSince === undefined ? 0 : performance.now() - this.#runningSince;
  }

  async begin(enter: string, ...args: string[]): Promise<string> {
    const literals = args.map((arg) => this.#client.escapeLiteral(arg)).join(", ");
    const [reply = "", level = ""] = await this.#firstRow(
      `${this.#begin}; SELECT assent_v1.${enter}(${literals}), current_setting('transaction_isolation')`,
    );
    this.isolation = hasSnapshot(level) ? level : "read committed"; // which is also how "read uncommitted" behaves
    return reply;
  }

  async query(text: string, values?: (string | null)[]): Promise<string> {
    return (await this.#firstRow(text, values))[0] ?? "";
  }

  commitError(error: unknown): unknown {
    return this.#adapter.commitError ? this.#adapter.commitError(error) : error;
  }

  async #firstRow(text: string, values?: (string | null)[]): Promise<string[]> {
    try {
      const results: QueryResult<unknown[]> | QueryResult<unknown[]>[] = await this.#send(() =>
        this.#client.query({ text, values, rowMode: "array" }),
      );
      this.#statusUnknown = false;
      return ([results].flat().at(-1)?.rows[0] ?? []).map((column) => String(column ?? ""));
    } catch (error) {
      this.#statusUnknown = true;
      if (!isStatementError(error)) this.#broken = true; // which includes 25006, from a standby
      throw lacksTables(error) ? new TablesMissing(error) : error;
    }
  }

  async lend<T>(work: (db: Db) => T | PromiseLike<T>, watch?: WatchStatement): Promise<T> {
    const client = this.#client;
    const calls = new Calls();
    let lent = true;
    // Statements are sent one at a time, so that each sees whether its predecessor ended the transaction.
    let queue: Promise<unknown> = Promise.resolve();
    const send = (args: unknown[]): Promise<unknown> => {
      if (!lent) throw new UsageError("the statement was not sent, because its function has returned");
      if (this.#isIdle()) {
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
      const onSuccess = watch?.(textOf(args[0]));
      const result = queue.then(async () => {
        const results = (await this.#send(() => send(args))) as QueryResult | QueryResult[];
        onSuccess?.([results].flat().map(({ command }) => command));
        return results;
      });
      // An error arrives before the new transaction status. An empty statement waits for that.
      queue = result.catch(() => (lent && !this.#interrupted ? client.query("").catch(ignore) : undefined));
      return calls.track(result);
    };
    try {
      const value = await this.#adapter.run({ query, isolation: this.isolation } as Queryable, async (db) => work(db));
      calls.assertAwaited("query");
      await setImmediate(); // a query that was not awaited may still be on its way through the ORM
      calls.assertAwaited("query");
      return value;
    } catch (error) {
      lent = false;
      if (this.#failedByInterrupt) throw this.#interrupted?.reason; // without the ORM's wrapper
      await this.#endStatement(); // such as one beside the call that made a Promise.all fail
      noteServerError(error, (cause) => this.#adapter.serverError?.(cause));
      throw error;
    } finally {
      lent = false;
      await queue;
      this.#canceling = false;
    }
  }

  interrupt(reason: unknown): void {
    this.#interrupted = { reason };
    this.#broken = true;
    void this.#endStatement().then(() => this.release());
  }

  async cancel(): Promise<void> {
    this.#broken = true; // a late request must not cancel the statement of the connection's next user
    await cancelStatement(this.#client, this.#newClient());
  }

  async #send<T>(start: () => Promise<T>): Promise<T> {
    try {
      if (this.#interrupted) throw this.#interrupted.reason;
      const result = start();
      this.#runningSince = performance.now();
      this.#statement = result.then(ignore, ignore);
      return await result;
    } catch (error) {
      this.#timedOut ||= messageOf(error) === "Query read timeout";
      if (!this.#interrupted && !this.#canceling) throw error;
      this.#failedByInterrupt = this.#interrupted !== undefined;
      const cause = this.#interrupted?.reason ?? error;
      // Prisma replaces an error that has a code, as a signal's reason does.
      const canceled = cause instanceof Aborted ? cause : new Error(`the statement was canceled: ${messageOf(cause)}`, { cause });
      excuse(canceled);
      throw canceled;
    } finally {
      this.#runningSince = undefined;
    }
  }

  /** Cancels the running statement. The server would finish it even if the connection were closed. */
  async #endStatement(): Promise<void> {
    const ended = this.#statement.then(() => true);
    let problem = "it is still running";
    for (const ms of CANCEL_AFTER_MS) {
      if ((await new Deadline(ms).race(ended)) && !this.#timedOut) return;
      this.#timedOut = false;
      this.#canceling = true;
      try {
        await this.cancel();
      } catch (error) {
        problem = messageOf(error);
      }
    }
    process.emitWarning(
      `could not cancel the statement of a failed branch, so its keys stay locked: ${problem}`,
      "AssentWarning",
    );
  }

  release(): void {
    if (this.#released) return;
    if (this.#timedOut) return void this.#endStatement().then(() => this.release());
    this.#released = true;
    const discard = this.#broken || this.#statusUnknown || !this.#isIdle();
    this.#client.release(discard);
    this.#client.off("error", this.#onError);
    this.#onRelease();
  }
}

const statuses = new WeakMap<PoolClient, string>();

/** Returns a function that reports whether `client`, which has just left its pool, is outside a transaction. */
function watchIdle(client: PoolClient): () => boolean {
  if (typeof client.getTransactionStatus === "function") return () => client.getTransactionStatus() === "I";
  // Older versions of pg expose the status only in the protocol's messages.
  if (!statuses.has(client)) {
    const { connection } = client as { connection?: EventEmitter };
    if (!connection)
      throw new UsageError("this version of pg.native does not report the transaction status: upgrade pg, or use pg.Pool");
    statuses.set(client, "I");
    connection.on("readyForQuery", ({ status }: { status: string }) => statuses.set(client, status));
  }
  return () => statuses.get(client) === "I";
}
