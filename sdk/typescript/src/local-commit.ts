// Lets the application's own COMMIT decide a submission:
//
//   local work --> submit with decided_by --> callbacks --> run the mark --> COMMIT --> request the commit (the agent's check)
//
// A failure before COMMIT rolls the local transaction back, so nothing can commit. After that, only the check knows.
// This file has the local side. See submission.ts for the coordinator's, and savepoints.ts for what a rollback drops.
import { Additions, type Operations } from "./additions.js";
import { UsageError } from "./errors.js";
import type { Dialect, Local } from "./local.js";
import { inside } from "./nesting.js";
import { hasCode, MysqlRecords, PostgresRecords, type Records } from "./records.js";
import { followSavepoints } from "./savepoints.js";
import type { Operation, Transaction } from "./transaction.js";

/** MySQL's error for a savepoint in a prepared statement. */
const CANNOT_PREPARE = "1295";
/** No such savepoint, no transaction and a failed transaction on PostgreSQL. No such savepoint on MySQL. */
const LACKS_SAVEPOINT = ["3B001", "25P01", "25P02", "1305"];

export type LocalWork<Db, T> = (db: Db, operations: Operations<Db>) => T | PromiseLike<T>;

/** The other side of one local transaction: the coordinator, or a test's recorder. */
export interface Decider {
  /** Whether the local transaction may be a savepoint in a test's transaction, whose settings must not change. */
  readonly isTest: boolean;
  /** Returns whether anything needs a submission. */
  isNeeded(operations: Operation[]): boolean;
  /** Returns once the operations are ready. */
  submit(operations: Operation[]): Promise<{ transaction: Transaction; mark?: string }>;
  /** Follows a local rollback, and returns the caller's error. */
  release(error: unknown): Promise<unknown>;
  /** Follows the COMMIT, and throws unless it took effect. One that reported a `failure` may still have. */
  confirm(failure: { error: unknown } | undefined): Promise<void>;
}

/** Returns the arguments of `commit`, whose options may be left out. */
export function commitArguments<Options extends object, Db, T>(
  local: Local<Db>,
  second: Options | LocalWork<Db, T>,
  third: LocalWork<Db, T> | undefined,
): { options: Partial<Options>; work: LocalWork<Db, T> } {
  const work = typeof second === "function" ? (second as LocalWork<Db, T>) : third;
  if (!local?.service || typeof local.execute !== "function" || typeof work !== "function")
    throw new UsageError('commit needs a database and a function, as in commit(localPg("shop-db", pool), work)');
  return { options: typeof second === "function" ? {} : second, work };
}

/** One local transaction. Neither its submission nor its mark is ever used in another. */
export class LocalCommit<Db> {
  readonly #local: Local<Db>;
  readonly #decider: Decider;
  #marked = false;

  constructor(local: Local<Db>, decider: Decider) {
    this.#local = local;
    this.#decider = decider;
  }

  async run<T>(work: LocalWork<Db, T>): Promise<T> {
    const dialect = await this.#dialect();
    let performed: Promise<T> | undefined;
    let failure: { error: unknown } | undefined;
    try {
      await this.#local.transaction(async (db) => {
        if (performed) throw new UsageError("transaction must call its function only once: retry the whole commit instead");
        performed = this.#perform(db, dialect, work);
        await performed;
      });
    } catch (error) {
      failure = { error };
    }
    if (!performed) throw failure?.error ?? new UsageError("transaction must call its function");
    // The requests below wait for the local transaction, which has ended by now.
    const value = await performed.catch(async (error: unknown) => {
      throw await this.#decider.release(error);
    });
    if (this.#marked) await this.#decider.confirm(failure);
    else if (failure) throw failure.error;
    return value;
  }

  async #dialect(): Promise<Dialect | undefined> {
    const { tracking } = this.#local;
    if (!tracking) return undefined;
    const dialect = await tracking.dialect?.();
    if ((dialect !== "postgres" && dialect !== "mysql") || typeof tracking.query !== "function")
      throw new UsageError('tracking needs the methods query and dialect, which returns "postgres" or "mysql"');
    return dialect;
  }

  async #perform<T>(db: Db, dialect: Dialect | undefined, work: LocalWork<Db, T>): Promise<T> {
    const local = this.#local;
    const query = (statement: string): PromiseLike<object[]> => local.tracking!.query(db, statement);
    const records =
      dialect &&
      (dialect === "postgres" ? new PostgresRecords(query) : new MysqlRecords(query, !local.tracking?.lacksSavepoints?.()));
    const additions = new Additions<Db>(records);
    const call = <Result>(code: () => Result | PromiseLike<Result>): Promise<Result> =>
      inside(`on ${local.service}`, () => additions.around(code));
    const { handle, cancelNested, unwatch } = await followSavepoints(local, db, additions, records);
    try {
      await records?.begin();
      const value = await call(() => work(handle, additions.operations));
      await additions.around(() => local.flush?.(db));
      const operations = await additions.close();
      if (!this.#decider.isNeeded(operations)) return value;
      await this.#checkConstraints(db, records);
      const { transaction, mark } = await this.#decider.submit(operations);
      if (additions.hasCallbacks)
        await this.#keepingEarlierWork(db, () =>
          call(() => additions.runCallbacks(transaction, handle, () => local.flush?.(db))),
        );
      if (mark) await local.execute(db, mark);
      this.#marked = true;
      return value;
    } catch (error) {
      await additions.abandon();
      await cancelNested?.();
      throw error;
    } finally {
      unwatch?.();
    }
  }

  async #checkConstraints(db: Db, records: Records | undefined): Promise<void> {
    if (!this.#decider.isTest || !(records instanceof PostgresRecords)) return records?.checkConstraints();
    await this.#local.execute(db, "SAVEPOINT assent_constraints");
    await records.checkConstraints();
    await this.#local.execute(db, "ROLLBACK TO SAVEPOINT assent_constraints");
  }

  /** Fails if `work` rolls back to an earlier savepoint or ends the transaction, since either removes this savepoint. */
  async #keepingEarlierWork(db: Db, work: () => Promise<void>): Promise<void> {
    try {
      await this.#local.execute(db, "SAVEPOINT assent_submitted");
    } catch (error) {
      if (!hasCode(error, CANNOT_PREPARE)) throw error;
      return work(); // the application cannot roll back to one either, and the mark notices an ended transaction
    }
    await work();
    try {
      await this.#local.execute(db, "RELEASE SAVEPOINT assent_submitted");
    } catch (cause) {
      if (!LACKS_SAVEPOINT.some((code) => hasCode(cause, code))) throw cause;
      throw new UsageError("beforeCommit has undone earlier work, or ignored an SQL error, so the transaction is rolled back", {
        cause,
      });
    }
  }
}
