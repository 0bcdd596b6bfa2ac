// Keeps the queries of a Prisma handle from being dropped, or from leaving their transaction.
import { Calls, forgottenAwait } from "./awaited.js";
import { UsageError } from "./errors.js";
import { isObject } from "./json.js";
import { FOREIGN_BATCH } from "./prisma-batches.js";

export interface Client {
  $extends(extension: object): Client;
  $transaction<T>(work: (tx: Client) => Promise<T>, options?: { maxWait: number; timeout: number }): Promise<T>;
}

const READS = /^(find|count$|aggregate$|groupBy$)/;

/** Watches the handles of one transaction. Prisma sends a query only when it is awaited. */
export class Handles {
  readonly #checkIsolation: (level: string | undefined) => void;
  readonly #queries = new WeakSet<object>();
  readonly #unsent = new Set<object>();
  readonly #calls = new Calls();
  #open = true;

  constructor(checkIsolation: (level: string | undefined) => void) {
    this.#checkIsolation = checkIsolation;
  }

  /** Calls `work` with a handle for `tx`, and throws if it has not awaited every write. */
  async run<T>(tx: Client, work: (db: Client) => Promise<T>): Promise<T> {
    try {
      const value = await work(this.#watch(tx));
      if (this.#unsent.size > 0) throw forgottenAwait("Prisma query");
      this.#calls.assertAwaited("Prisma query");
      return value;
    } finally {
      this.#open = false;
    }
  }

  /** Wraps a client, or one of its models. `isExtended` is whether it comes from `rejectingBatches`. */
  #watch<Source extends object>(source: Source, isExtended = true): Source {
    const handle: Source = new Proxy(source, {
      get: (_source, name) => {
        const member: unknown = Reflect.get(source, name);
        if (typeof name !== "string" || name.startsWith("_") || name === "constructor") return member;
        if (name === "$transaction" && member) return this.#nest.bind(this, source as Client, isExtended);
        // An extension that overrides a method and calls its parent's would run twice if the SDK's extension counted.
        if (name === "$parent" && isObject(member)) return this.#watch(isExtended ? (member.$parent as object) : member, false);
        if (isObject(member) && "findMany" in member) return this.#watch(member, isExtended);
        if (typeof member !== "function") return member;
        return (...args: unknown[]) => {
          if (!this.#open) throw new UsageError("db was used after its function returned");
          return this.#expect(Reflect.apply(member, handle, args), !READS.test(name));
        };
      },
    });
    return handle;
  }

  /** Wraps the result of a method, if that is a query. */
  #expect(query: unknown, mayWrite: boolean): unknown {
    if (!isObject(query) || Reflect.get(query, Symbol.toStringTag) !== "PrismaPromise") return query;
    if (this.#queries.has(query)) return query; // an extension returned it
    const watched: object = new Proxy(query, {
      get: (_query, name) => {
        const member: unknown = Reflect.get(query, name);
        if (typeof member !== "function" || name in Object.prototype) return member;
        return (...args: unknown[]) => {
          if (name === "requestTransaction") throw new UsageError(FOREIGN_BATCH);
          this.#unsent.delete(watched);
          // Any other method continues the query, as `author` does in `db.post.create(…).author()`.
          if (name !== "then" && name !== "catch" && name !== "finally")
            return this.#expect(Reflect.apply(member, query, args), mayWrite);
          const sent = this.#calls.track(Promise.resolve(query));
          return Reflect.apply(sent[name], sent, args);
        };
      },
    });
    this.#queries.add(watched);
    if (mayWrite) this.#unsent.add(watched);
    return watched;
  }

  /** Runs a function or a batch in a savepoint. Prisma itself would run the batch in a new transaction. */
  #nest(
    tx: Client,
    isExtended: boolean,
    work: ((db: Client) => Promise<unknown>) | object[],
    options?: { isolationLevel?: string },
  ): Promise<unknown> {
    this.#checkIsolation(options?.isolationLevel);
    if (typeof work === "function") return this.#calls.track(tx.$transaction((inner) => work(this.#watch(inner, isExtended))));
    if (!work.every((query) => this.#queries.has(query)))
      throw new UsageError("db.$transaction([…]) takes only queries of db: do not await them, or build them on another client");
    for (const query of work) this.#unsent.delete(query); // those after a failed one are rightly never sent
    return this.#calls.track(
      tx.$transaction(async () => {
        const results: unknown[] = [];
        for (const query of work) results.push(await query);
        return results;
      }),
    );
  }
}
