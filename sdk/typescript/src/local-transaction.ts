// An open local transaction, in which the application's code and the SDK's statements take turns.
import { Additions } from "./additions.js";
import { UsageError } from "./errors.js";
import type { Dialect, Local } from "./local.js";
import { inside } from "./nesting.js";
import { hasCode, MysqlRecords, PostgresRecords, type Records } from "./records.js";
import { type Followed, followSavepoints } from "./savepoints.js";

/** MySQL's error for a savepoint in a prepared statement. */
const CANNOT_PREPARE = "1295";
/** No such savepoint, no transaction and a failed transaction on PostgreSQL. No such savepoint on MySQL. */
const LACKS_SAVEPOINT = ["3B001", "25P01", "25P02", "1305"];

/**
 * Returns PostgreSQL's statements for the checks that would otherwise take their locks at COMMIT. In a test, they leave
 * the settings of the outer transaction unchanged.
 */
export function constraintChecks(isTest: boolean): string[] {
  const check = "SET CONSTRAINTS ALL IMMEDIATE";
  return isTest ? ["SAVEPOINT assent_constraints", check, "ROLLBACK TO SAVEPOINT assent_constraints"] : [check];
}

export class LocalTransaction<Db> {
  readonly additions: Additions<Db>;
  /** Exists only if the adapter has `tracking`. */
  readonly records: Records | undefined;
  readonly #local: Local<Db>;
  readonly #db: Db;
  #followed: Followed<Db> | undefined;

  constructor(local: Local<Db>, db: Db, dialect: Dialect | undefined) {
    this.#local = local;
    this.#db = db;
    const query = (statement: string): PromiseLike<object[]> => this.query(statement);
    if (local.tracking && dialect === "postgres") this.records = new PostgresRecords(query);
    if (local.tracking && dialect === "mysql") this.records = new MysqlRecords(query, !local.tracking.lacksSavepoints?.());
    this.additions = new Additions(this.records);
  }

  /** Calls `steps` with the application's handle. Once this has ended, the transaction is ready for its COMMIT or ROLLBACK. */
  async use<T>(steps: (handle: Db) => Promise<T>): Promise<T> {
    this.#followed = await followSavepoints(this.#local, this.#db, this.additions, this.records);
    const { handle, cancelNested, unwatch } = this.#followed;
    try {
      return await steps(handle);
    } catch (error) {
      await this.additions.abandon();
      await cancelNested?.();
      throw error;
    } finally {
      unwatch?.();
    }
  }

  /** Calls the application's code. */
  call<T>(code: () => T | PromiseLike<T>): Promise<T> {
    return inside(`on ${this.#local.service}`, () => this.additions.around(code));
  }

  async flush(): Promise<void> {
    await this.additions.around(() => this.#local.flush?.(this.#db));
  }

  /** Needs an adapter with `tracking`. */
  query(statement: string): PromiseLike<object[]> {
    return this.#local.tracking!.query(this.#db, statement);
  }

  /** Runs statements until one fails, in one round trip if the driver allows that. */
  async execute(...statements: string[]): Promise<void> {
    for (const text of this.#followed?.takesScripts ? [statements.join("; ")] : statements)
      await this.#local.execute(this.#db, text);
  }

  /** Returns false if the driver cannot set a savepoint. The application then cannot roll back to one either. */
  async setSavepoint(name: string): Promise<boolean> {
    try {
      await this.execute(`SAVEPOINT ${name}`);
      return true;
    } catch (error) {
      if (hasCode(error, CANNOT_PREPARE)) return false;
      throw error;
    }
  }

  /** Throws `mistake` if the savepoint is gone, as it is after a rollback to an earlier one or the end of the transaction. */
  async releaseSavepoint(name: string, mistake: string): Promise<void> {
    try {
      await this.execute(`RELEASE SAVEPOINT ${name}`);
    } catch (cause) {
      throw LACKS_SAVEPOINT.some((code) => hasCode(cause, code)) ? new UsageError(mistake, { cause }) : cause;
    }
  }
}
