// Gives the application handles that stop working when their local transaction ends. A late statement, as from a task of
// a failed Promise.all, would otherwise commit by itself, or inside the transaction of the connection's next user.
//
// The library sends its COMMIT through the original handle, so the application gets a copy. Handles are recognized by their
// shape, which covers hand-written adapters too. Knex, Prisma and Sequelize reject late statements themselves. TypeORM's
// handle is not copied: see typeorm.ts.
import { isConnection } from "./driver.js";
import { UsageError } from "./errors.js";
import { isObject } from "./json.js";
import { isKysely, KyselyConnection } from "./kysely.js";
import type { Method } from "./statements.js";
import { isTypeorm, ManagerLoan, QUEUE_HINT } from "./typeorm.js";
import { excuse } from "./unhandled.js";

/** The methods that send a statement in pg, mysql2 and Postgres.js. */
const SENDING = new Set<string | symbol>(["query", "execute", "unsafe", "savepoint"]);

interface DrizzleTransaction {
  dialect: unknown;
  session: { client: object };
  schema: unknown;
  nestedIndex: number;
  mode?: string;
}

const isDrizzle = (db: unknown): db is DrizzleTransaction =>
  isObject(db) && "nestedIndex" in db && isObject(db.session) && Boolean(db.session.client);

/** Returns what may be the driver's connection below a handle. */
export async function connectionOf(db: unknown): Promise<unknown> {
  if (isDrizzle(db)) return db.session.client;
  return isTypeorm(db) ? db.queryRunner.connect() : db;
}

/** Creates another object of the same class. */
const another = (object: object, ...args: unknown[]): object => Reflect.construct(object.constructor, args);

type Intercept = (name: string | symbol, member: unknown) => unknown;

/** The handles of one local transaction. */
export class Handles {
  readonly kyselyConnection = new KyselyConnection();
  #managerLoan: ManagerLoan | undefined;
  #ending: "commit" | "rollback" | undefined;

  /** Returns the application's copy of `db`, or `db` itself if it is TypeORM's or its library is unknown. */
  lend<Db>(db: Db): Db {
    if (isConnection(db)) return this.#guard(db);
    if (isKysely(db))
      return this.kyselyConnection.lend(db, () => {
        if (this.#ending) throw this.#tooLate();
      });
    if (isDrizzle(db)) {
      const session: unknown = Object.create(db.session, { client: { value: this.#guard(db.session.client) } });
      const copy = another(db, db.dialect, session, db.schema, db.nestedIndex, db.mode);
      return Object.assign(copy, { ...db, ...copy }); // with any properties that the application has added
    }
    if (isTypeorm(db)) this.#managerLoan ??= new ManagerLoan(db, (connection) => this.#guard(connection));
    return db;
  }

  /** Returns a lent handle in which `method`, if any, replaces `name`. Its other members pass through `onOther`, except in TypeORM. */
  withMethod<Db>(handle: Db, name: string, method: Method | undefined, onOther: Intercept = (_name, member) => member): Db {
    if (this.#managerLoan) {
      if (method) this.#managerLoan.replace(name, method);
      return handle;
    }
    return new Proxy(handle as Db & object, {
      get: (target, key) => (key === name && method ? method : onOther(key, Reflect.get(target, key))),
    });
  }

  /** Calls the application's code. */
  around<T>(code: () => T): T {
    return this.#managerLoan ? this.#managerLoan.around(code) : code();
  }

  /** Must precede the COMMIT or ROLLBACK. Only the first call counts. */
  close(ending: "commit" | "rollback"): void {
    if (this.#ending) return;
    this.#ending = ending;
    this.#managerLoan?.end(ending);
  }

  #guard<Client extends object>(client: Client): Client {
    return new Proxy(client, {
      get: (target, name) => {
        const member: unknown = Reflect.get(target, name);
        if (!SENDING.has(name) || typeof member !== "function") return member;
        return (...args: unknown[]): unknown => {
          if (this.#ending) return this.#reject(client, args);
          const sent: unknown = member.apply(target, args);
          // The queries of Postgres.js are lazy promises, which a handler would start.
          if (!isConnection(client) || !(sent instanceof Promise)) return sent;
          return sent.catch((error: Error) => Promise.reject(this.#excused(error)));
        };
      },
    });
  }

  /** Reports a late statement as its caller expects: to a callback, through a promise, or by throwing for a cursor. */
  #reject(client: object, args: unknown[]): unknown {
    const error = this.#tooLate();
    const [query, callback] = [args[0], args.at(-1)];
    if (!isConnection(client) || (isObject(query) && "submit" in query)) throw error;
    return typeof callback === "function" ? process.nextTick(callback, error) : Promise.reject(error);
  }

  #tooLate(): Error {
    const message = "the statement was not sent, because its local transaction has ended: await every query in the function";
    return this.#excused(new UsageError(this.#managerLoan ? message + QUEUE_HINT : message));
  }

  /** After a rollback, the caller already has an error. After a commit, only this error shows that a write is lost. */
  #excused(error: Error): Error {
    if (this.#ending === "rollback") excuse(error);
    return error;
  }
}
