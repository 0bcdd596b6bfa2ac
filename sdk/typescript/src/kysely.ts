// Kysely hides the driver's connection, so the SDK intercepts the statements of a transaction at its executor.
import { isObject } from "./json.js";
import type { Method } from "./statements.js";

interface Executor {
  provideConnection(consumer: (connection: unknown) => unknown, ...options: unknown[]): unknown;
  withConnectionProvider(provider: Pick<Executor, "provideConnection">): Executor;
  withoutPlugins(): Executor;
}

interface KyselyTransaction {
  getExecutor(): Executor;
  withoutPlugins(): KyselyTransaction;
}

export const isKysely = (db: unknown): db is KyselyTransaction =>
  isObject(db) && "getExecutor" in db && "withoutPlugins" in db && db.isTransaction === true;

/** Stands in for the driver's connection: the statements of its handles pass through `query`, which can be watched. */
export class KyselyConnection {
  query: Method = (statement) => (statement as { send(): unknown }).send();

  /** Returns a copy of `db` that calls `assertOpen` when a statement leaves Kysely's queue, which a ROLLBACK may overtake. */
  lend<Db extends KyselyTransaction>(db: Db, assertOpen: () => void): Db {
    const original = db.getExecutor();
    const guarded = original.withConnectionProvider({
      provideConnection: (consumer, ...options) =>
        original.provideConnection(
          (connection) => {
            assertOpen();
            return consumer(connection);
          },
          ...options,
        ),
    });
    // A handle's executor is private. A derived handle gets the result of the executor's method of the same name.
    const template = db.withoutPlugins();
    template.getExecutor().withoutPlugins = () => this.#intercept(guarded);
    return Object.assign(template.withoutPlugins(), db); // with any properties that the application has added
  }

  /** Also covers the executors that methods such as `withSchema` derive. */
  #intercept(executor: Executor): Executor {
    return new Proxy(executor, {
      get: (target, name) => {
        const member: unknown = Reflect.get(target, name);
        if (typeof member !== "function") return member;
        return (...args: unknown[]): unknown => {
          const send = (): unknown => member.apply(target, args);
          if (name === "executeQuery") return this.query({ sql: (args[0] as { sql: string }).sql, send });
          return String(name).startsWith("with") ? this.#intercept(send() as Executor) : send();
        };
      },
    });
  }
}
