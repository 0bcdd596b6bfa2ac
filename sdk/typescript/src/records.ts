// Lets the database say which additions to a local transaction have survived its savepoints. Each addition sends a
// record: a statement whose effect a rollback undoes together with the work around it.
import { causes } from "./database.js";
import { messageOf, UsageError } from "./errors.js";
import { newId } from "./ids.js";
import { isObject } from "./json.js";

/** Sends a statement before any that is started later, and returns its rows. */
export type Query = (statement: string) => PromiseLike<object[]>;

export const ENDED = "the local transaction ended early, as after a deadlock or a COMMIT or ROLLBACK in plain SQL";

export abstract class Records {
  protected readonly query: Query;
  protected count = 0;
  #sent: Promise<unknown> = Promise.resolve();
  #failure: { error: unknown } | undefined;
  #isWatched = false;
  #shared: number | undefined;

  constructor(query: Query) {
    this.query = query;
  }

  /** Runs before the application's work. */
  async begin(): Promise<void> {}

  /** Reports a SAVEPOINT or ROLLBACK TO that is about to be sent. */
  noteSavepoint(_name: string, _isRollback: boolean): void {}

  /** Reports that such a statement has failed. */
  noteFailure(): void {}

  /** Reports any statement on the connection. */
  noteStatement(): void {
    this.#isWatched = true;
    this.#shared = undefined;
  }

  /** Returns the number of a record. Additions share one if no statement can be between them, since pg deprecates long queues. */
  add(): number {
    if (this.#shared === undefined) {
      const record = this.count++;
      const written = this.write(record).catch((error: unknown) => (this.#failure ??= { error }));
      this.#sent = Promise.all([this.#sent, written]);
      this.#shared = record;
      void (this.#isWatched ? written : Promise.resolve()).then(() => {
        if (this.#shared === record) this.#shared = undefined;
      });
    }
    return this.count - 1;
  }

  /** Waits for the records, which a statement on another path through the ORM could overtake. It never throws. */
  async drain(): Promise<void> {
    await this.#sent;
  }

  /** Returns the numbers that no rollback has undone, or throws if that is unknown. */
  async survivors(): Promise<Set<number>> {
    await this.drain();
    if (this.#failure) throw this.#failure.error;
    return new Set(this.count === 0 ? [] : await this.read());
  }

  protected all(): number[] {
    return Array.from({ length: this.count }, (_, record) => record);
  }

  protected abstract write(record: number): Promise<void>;

  protected abstract read(): Promise<number[]>;
}

export const RECORD_PREFIX = "SET LOCAL assent.added_";

/** A record is a local setting. Its value is unique, because a test's outer transaction keeps the settings of earlier calls. */
export class PostgresRecords extends Records {
  /** Set if the connection holds records back: see `HeldRecords.end`. */
  held: { end(): boolean } | undefined;
  readonly #token = newId();

  override async begin(): Promise<void> {
    await this.query(`${RECORD_PREFIX}begun = '${this.#token}'`); // unlike a SELECT, it allows a later SET TRANSACTION
  }

  protected async write(record: number): Promise<void> {
    try {
      await this.query(`${RECORD_PREFIX}${record} = '${this.#token}'`);
    } catch (error) {
      // An earlier error has aborted the transaction. Only a rollback to an earlier savepoint can save it.
      if (!hasCode(error, "25P02")) throw error;
    }
  }

  protected async read(): Promise<number[]> {
    if (this.held?.end()) return this.all();
    const rows = await this.query(
      `SELECT name FROM (SELECT generate_series(0, ${this.count - 1})::text UNION ALL SELECT 'begun') AS record (name) ` +
        `WHERE current_setting('assent.added_' || name, true) = '${this.#token}'`,
    );
    const names = rows.map((row) => String(Object.values(row)[0]));
    const found = names.filter((name) => name !== "begun").map(Number);
    if (found.length < this.count && !names.includes("begun")) throw new UsageError(`${ENDED}, or it ran RESET ALL`);
    return found;
  }
}

interface Counters {
  savepoints: number;
  rollbacks: number;
  releases: number;
  fullRollbacks: number;
}

/**
 * Without a grant, a transaction on MySQL can store nothing but savepoints, so a record is one. But releasing an earlier
 * savepoint removes it just as a rollback does. So this also follows the statements, and trusts that list only if the
 * session's counters show that it has missed none.
 */
export class MysqlRecords extends Records {
  /** The number of records before each savepoint. */
  readonly #positions = new Map<string, number>();
  readonly #seen = { savepoints: 0, rollbacks: 0 };
  #kept: number[] = [];
  #isExact = true;
  #before: Promise<Counters> | undefined;
  readonly #areWritten: boolean;

  constructor(query: Query, canSetSavepoints: boolean) {
    super(query);
    this.#areWritten = canSetSavepoints;
  }

  override noteSavepoint(name: string, isRollback: boolean): void {
    if (!this.#before) return;
    if (isRollback) {
      const position = this.#positions.get(name.toLowerCase()) ?? 0;
      this.#kept = this.#kept.filter((record) => record < position);
      this.#seen.rollbacks++;
    } else {
      this.#positions.set(name.toLowerCase(), this.count);
      this.#seen.savepoints++;
    }
  }

  override noteFailure(): void {
    this.#isExact = false;
  }

  protected async write(record: number): Promise<void> {
    this.#before ??= this.#readCounters();
    this.#kept.push(record);
    const written = this.#areWritten && this.query(`SAVEPOINT assent_added_${record}`).then(() => this.#seen.savepoints++);
    await Promise.all([this.#before, written]);
  }

  protected async read(): Promise<number[]> {
    const [before, after] = [(await this.#before)!, await this.#readCounters()];
    const ran = (name: keyof Counters): number => after[name] - before[name];
    if (ran("fullRollbacks") > 0) throw new UsageError(ENDED); // the mark would accept a transaction that began afterwards
    if (ran("rollbacks") === 0) return this.all();
    // A lost transaction has lost its records too, and later statements have committed by themselves.
    if (this.#areWritten) {
      await this.query("SAVEPOINT assent_added_open");
      if (!(await this.#release("open"))) throw new UsageError(ENDED);
    }
    const isComplete = ran("savepoints") === this.#seen.savepoints && ran("rollbacks") === this.#seen.rollbacks;
    if (isComplete && this.#isExact) return this.#kept;

    const found: number[] = [];
    for (let record = this.count - 1; record >= 0; record--) {
      if (this.#areWritten && (await this.#release(record))) found.push(record);
      else if (!this.#areWritten || ran("releases") !== 0)
        throw new UsageError(
          "cannot tell whether a rollback to a savepoint has undone an operation: use the ORM's nested transactions, " +
            "or add operations only after RELEASE SAVEPOINT",
        );
    }
    return found;
  }

  /** Returns whether the savepoint existed. */
  async #release(record: number | string): Promise<boolean> {
    try {
      await this.query(`RELEASE SAVEPOINT assent_added_${record}`);
      return true;
    } catch (error) {
      if (hasCode(error, "1305")) return false;
      throw error;
    }
  }

  async #readCounters(): Promise<Counters> {
    const rows = await this.query(
      "SHOW SESSION STATUS WHERE Variable_name IN " +
        "('Com_savepoint', 'Com_rollback_to_savepoint', 'Com_release_savepoint', 'Com_rollback')",
    );
    const values = new Map(rows.map((row) => Object.values(row).map(String) as [string, string]));
    return {
      savepoints: Number(values.get("Com_savepoint")),
      rollbacks: Number(values.get("Com_rollback_to_savepoint")),
      releases: Number(values.get("Com_release_savepoint")),
      fullRollbacks: Number(values.get("Com_rollback")),
    };
  }
}

/**
 * Drivers have the server's code in `code`, `errno` or `sqlState`. Sequelize keeps the driver's error in `original`. Prisma quotes
 * the code in the message, and nests MySQL's SQLSTATE.
 */
export function hasCode(error: unknown, wanted: string): boolean {
  return [...causes(error)].some((cause) => {
    const { code, errno, sqlState, meta } = isObject(cause.original) ? cause.original : cause;
    const state = (meta as { driverAdapterError?: { cause?: { state?: string } } } | undefined)?.driverAdapterError?.cause?.state;
    return [code, String(errno), sqlState, state].includes(wanted) || messageOf(cause).includes(`\`${wanted}\``);
  });
}
