import { type Database, install, isStatementError, once, serverError } from "./database.js";
import { type Deadline, ignore } from "./deadline.js";
import { messageOf, UsageError } from "./errors.js";
import { stringify } from "./json.js";
import { encodeLocks, type Lock } from "./transaction.js";

/** The connection failed during `PREPARE TRANSACTION`, so the agent may vote yes. */
export class MaybePrepared extends Error {
  override readonly name = "MaybePrepared";
}

/** Runs local transactions as own branches, in the sequence of sdk/sql/README.md. */
export class OwnBranches<Db> {
  readonly service: string;
  readonly #database: Database<Db>;
  readonly #install = once(install);

  constructor(database: Database<Db>) {
    if (!database.service)
      throw new UsageError('the own database needs the name of its agent, as in fromPg(pool, { service: "shop-db" })');
    this.service = database.service;
    this.#database = database;
  }

  /** The operation whose result is the ticket. */
  operation(locks: readonly Lock[]): object {
    return { service: this.service, when: "own", locks: encodeLocks(locks) };
  }

  /** Calls `work` in a local transaction, and prepares that. The local transaction has ended when this returns or throws. */
  async prepare<T>(ticket: unknown, spare: number, deadline: Deadline, work: (db: Db) => T | PromiseLike<T>): Promise<T> {
    const connection = await this.#database.connect(spare, deadline);
    if (!connection) throw new Error(`no connection to the database of ${this.service} became available in time`);
    try {
      await this.#install(connection);
      await connection.begin("enter_own", stringify(ticket)).catch(explain);
      const value = await connection.lend(work);
      const { prepare } = JSON.parse(await connection.query("SELECT assent_v1.seal()").catch(explain)) as { prepare: string };
      await connection.query(prepare).catch((error: unknown) => {
        throw isStatementError(error)
          ? error
          : new MaybePrepared(`could not prepare the branch of ${this.service}: ${messageOf(error)}`, { cause: error });
      });
      return value;
    } catch (error) {
      await connection.query("ROLLBACK").catch(ignore); // after a failure, release closes the connection instead
      throw error;
    } finally {
      connection.release();
    }
  }
}

function explain(error: unknown): never {
  const { sqlstate = "", message = "" } = serverError(error) ?? {};
  if (sqlstate === "25P02")
    throw new UsageError(
      "the function ignored an SQL error, which aborted its local transaction: rethrow it, or use a savepoint",
      { cause: error },
    );
  throw ["AS002", "AS004", "AS005"].includes(sqlstate) ? new UsageError(message, { cause: error }) : error;
}
