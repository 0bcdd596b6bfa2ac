// Connects an ORM's handle to the additions of its local transaction, so that they follow its savepoints.
import type { Additions } from "./additions.js";
import { connectionOf, type Handles, isTypeorm } from "./handles.js";
import { isObject } from "./json.js";
import { isKysely } from "./kysely.js";
import type { Local } from "./local.js";
import { NestedCalls } from "./nested-calls.js";
import type { Records } from "./records.js";
import { type Method, Statements } from "./statements.js";

export interface Followed<Db> {
  /** The handle for the application. */
  handle: Db;
  /** The driver's connection, if its statements are watched. */
  connection?: unknown;
  /** Rolls back the nested transactions that are still open. Call it before the outermost one rolls back. */
  cancelNested?(): Promise<void>;
  /** Call it before the connection is released. */
  unwatch?(): void;
  /** Whether the connection runs several statements in one query. pg does, unless it uses libpq. */
  takesScripts?: boolean;
}

const PRISMA_RAW = /^\$(execute|query)Raw(Unsafe)?$/;

/** Without `records`, only the adapter's `nestedMethod` is followed. */
export async function followSavepoints<Db>(
  { nestedMethod: method, tracking }: Local<Db>,
  db: Db,
  additions: Additions<Db>,
  records: Records | undefined,
  handles: Handles,
): Promise<Followed<Db>> {
  const lent = handles.lend(db);
  if (!records) return { handle: method ? countAdditions(lent, method, additions) : lent };
  const statements = new Statements(additions.nested, records);
  const attached = await (isTypeorm(db) ? connectionOf(db) : tracking?.attach?.(db, additions));
  const connection = isKysely(db) ? handles.kyselyConnection : (attached as { query: Method } | undefined);
  const unwatch = typeof connection?.query === "function" ? statements.watchConnection(connection) : undefined;
  const calls = new NestedCalls();
  let savepoints = 0;

  /** Runs a function in a savepoint. The ORM's own statements for that could overtake the records. */
  const nestWith = async (
    nest: (work: (inner: Db) => Promise<unknown>) => unknown,
    work: (inner: Db) => unknown,
  ): Promise<unknown> => {
    const nested = additions.nested.call();
    const call = calls.add(nested);
    const savepoint = `nested ${++savepoints}`;
    const start = async (inner: Db): Promise<unknown> => {
      if (!unwatch) records.noteSavepoint(savepoint, false);
      try {
        return await call.unlessCanceled(() => nested.run(() => work(follow(handles.lend(inner)))));
      } catch (error) {
        additions.undo(nested);
        await calls.cancelInside(nested);
        throw error;
      } finally {
        await records.drain();
      }
    };
    try {
      await call.unlessCanceled(() => records.drain());
      return await nest(start);
    } catch (error) {
      additions.undo(nested);
      if (!unwatch && nested.hasStarted) records.noteSavepoint(savepoint, true);
      throw error;
    } finally {
      nested.end();
      call.end();
    }
  };

  function follow(handle: Db): Db {
    return new Proxy(handle as Db & object, {
      get(target, name) {
        const member: unknown = Reflect.get(target, name);
        if (name === method && typeof member === "function")
          return (work: unknown, ...options: unknown[]): unknown => {
            const nest = (start: unknown): unknown => member.call(target, start, ...options);
            if (Array.isArray(work)) return nestWith(nest, () => inSequence(work));
            return typeof work === "function" ? nestWith(nest, work as (inner: Db) => unknown) : nest(work);
          };
        additions.nested.noteWork();
        const isRaw = typeof name === "string" && PRISMA_RAW.test(name) && typeof member === "function";
        return isRaw ? statements.watchRaw(member.bind(target)) : member;
      },
    });
  }
  const takesScripts = isObject(connection) && "connectionParameters" in connection && !("native" in connection);
  return {
    handle: method ? follow(lent) : lent,
    connection,
    cancelNested: () => calls.cancelInside(undefined),
    unwatch,
    takesScripts,
  };
}

/** Prisma would run a batch in a new transaction, which commits by itself. */
async function inSequence(queries: unknown[]): Promise<unknown[]> {
  const results: unknown[] = [];
  for (const query of queries) results.push(await query);
  return results;
}

/** Returns a handle whose nested transactions drop what was added since their call, if they fail. */
function countAdditions<Db>(db: Db, method: string, additions: Additions<Db>): Db {
  const handle = db as Db & object;
  const nest: unknown = Reflect.get(handle, method);
  if (typeof nest !== "function") return db;
  const nested = async (work: unknown, ...options: unknown[]): Promise<unknown> => {
    const undo = additions.checkpoint();
    const followed = typeof work === "function" ? (inner: Db): unknown => work(countAdditions(inner, method, additions)) : work;
    try {
      return await nest.call(db, followed, ...options);
    } catch (error) {
      undo();
      throw error;
    }
  };
  return new Proxy(handle, { get: (target, name) => (name === method ? nested : Reflect.get(target, name)) });
}
