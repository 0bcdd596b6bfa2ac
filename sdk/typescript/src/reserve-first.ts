// A local commit that submits before it takes a connection:
//
//   wait for a slot --> submit with decided_by --> wait for a connection --> local work --> run the mark --> COMMIT
//
// The slot is held until the connection arrives: see slots.ts. A failure, and all that follows the COMMIT, take the same
// path as in local-commit.ts.
//
// The call holds no row when it submits, so another call may still commit first. Messages with an order key therefore take
// their place in the queue with a second request, directly before the mark, when the local transaction holds all its rows.
// Only the coordinator knows whether an action has an order key, because it derives some from the payload.
import { CALL_OPTIONS } from "./client-options.js";
import { copyOperation } from "./copies.js";
import { Deadline } from "./deadline.js";
import { Aborted, messageOf, Rejected, UsageError } from "./errors.js";
import { isObject } from "./json.js";
import { isLocal, isPoolTimeout, type Local, PRISMA_TIMEOUT, timeLimits } from "./local.js";
import { decide, type Decider, type Perform, type Performed, type Ready } from "./local-commit.js";
import { constraintChecks, type GiveUp, LocalTransaction } from "./local-transaction.js";
import { assertOutside } from "./nesting.js";
import { checkOptions } from "./options.js";
import { ENDED, hasCode } from "./records.js";
import type { Slots } from "./slots.js";
import type { Operation, Transaction } from "./transaction.js";

/**
 * The share of the allowed time that the wait for a connection may take. The rest is for the function. Otherwise an
 * overloaded pool would give every connection to a call that is about to expire.
 */
const CONNECTION_SHARE = 3 / 4;

/** A local setting ends with its transaction. Unlike a savepoint, it allows a later SET TRANSACTION. */
const NOTE_BEGUN = "SET LOCAL assent.begun = 'on'";
/** Plain SQL cannot raise an error, so this causes one that an application's triggers are unlikely to cause. */
const REQUIRE_BEGUN = "SELECT LIMIT CASE current_setting('assent.begun', true) WHEN 'on' THEN 0 ELSE -1 END";
const NOT_BEGUN = "2201W";
const FAILED_TRANSACTION = "25P02";
const MARK_WITHOUT_WRITES = "AS011";
const MARK_TOO_LATE = "AS012";

const WROTE_NOTHING =
  "the function wrote nothing to the database: check that it writes through the given transaction, not the pool, " +
  "and that its write matched a row; use submit only if there is no local work";

export type ReservedWork<Db, T> = (db: Db, transaction: Transaction) => T | PromiseLike<T>;

/** Checks the local transaction after the function, and then runs `marks`, in the same round trip if possible. */
type Check = (marks: string[]) => Promise<void>;

/** What one call of `reserveFirst` commits. */
export interface ReserveFirstCall<Db, T> {
  local: Local<Db>;
  operations: Operation[];
  work: ReservedWork<Db, T>;
}

/** Checks a call, whose options may be left out. It copies the operations, which the application may reuse while they wait. */
export function reserveFirstArguments<Options extends object, Db, T>(
  local: Local<Db>,
  operations: readonly Operation[],
  third: Options | ReservedWork<Db, T>,
  fourth: ReservedWork<Db, T> | undefined,
): { options: Partial<Options>; call: ReserveFirstCall<Db, T> } {
  const work = typeof third === "function" ? (third as ReservedWork<Db, T>) : fourth;
  if (!isLocal(local) || !Array.isArray(operations) || operations.some((each) => !isObject(each)) || typeof work !== "function")
    throw new UsageError(
      "reserveFirst needs a database, a list of operations and a function, " +
        'as in reserveFirst(localPg("shop-db", pool), [debit], work)',
    );
  if (typeof third === "function" && fourth !== undefined)
    throw new UsageError("reserveFirst takes its options before the function, as in reserveFirst(shop, [debit], options, work)");
  const options = typeof third === "function" ? {} : (third ?? {});
  checkOptions("reserveFirst", options, CALL_OPTIONS);
  assertOutside("pass its tx or db, and add the operations to that transaction instead of calling reserveFirst");
  return { options, call: { local, operations: operations.map(copyOperation), work } };
}

/** One submission, and the local transaction that decides it. */
export class ReserveFirst<Db, T> {
  readonly #call: ReserveFirstCall<Db, T>;
  readonly #decider: Decider;
  readonly #slots: Slots;
  /** The call's deadline. It covers everything before the function. */
  readonly #deadline: Deadline;
  /** The response, which precedes the local transaction. */
  #ready!: Ready;
  /** When the coordinator runs the check by itself, after which the mark fails. */
  #check!: Deadline;

  constructor(call: ReserveFirstCall<Db, T>, decider: Decider, slots: Slots, deadline: Deadline) {
    this.#call = call;
    this.#decider = decider;
    this.#slots = slots;
    this.#deadline = deadline;
  }

  async run(): Promise<T> {
    const { operations } = this.#call;
    this.#deadline.signal?.throwIfAborted();
    if (operations.length === 0)
      throw new UsageError("reserveFirst has no operations to reserve: use commit, or an ordinary transaction");
    const mayHaveOrderKey = operations.some((operation) => operation.action);
    const slot = await this.#slots.take(this.#deadline);
    if (!slot) throw this.#deadline.signal?.reason ?? this.#noSlot();
    const reserveAndTransact = async (perform: Perform<Db>): Promise<void> => {
      try {
        this.#ready = await slot.awaitMark(this.#decider.submit(operations, mayHaveOrderKey));
        this.#check = new Deadline(this.#ready.allowedMs);
        await this.#transactInTime((db) => {
          slot.connected(this.#ready.allowedMs);
          return perform(db);
        });
      } finally {
        slot.free();
      }
    };
    return decide(this.#call.local, this.#decider, reserveAndTransact, (db: Db, giveUp) => this.#perform(db, giveUp));
  }

  /** Runs the local transaction, unless its connection is late. The pools cannot cancel a wait, so a late one rolls back at once. */
  async #transactInTime(perform: Perform<Db>): Promise<void> {
    const { allowedMs } = this.#ready;
    const { signal, remainingMs } = this.#deadline;
    const wait = new Deadline(Math.min(allowedMs * CONNECTION_SHARE, remainingMs), signal);
    let poolTimeout: unknown;
    const tooLate = (): unknown => signal?.reason ?? this.#noConnection(poolTimeout);
    let state: "waiting" | "begun" | "expired" = "waiting";
    const begin: Perform<Db> = async (db) => {
      if (state === "expired" || (state === "waiting" && wait.passed)) throw tooLate();
      state = "begun";
      return perform(db);
    };
    timeLimits.set(begin, { waitMs: Math.ceil(wait.remainingMs), transactionMs: allowedMs });

    // A pool's own timeout is meant for calls that nothing else bounds. It would fail the calls of a burst.
    const transact = async (): Promise<unknown> => {
      for (;;) {
        if (state === "expired" || wait.passed) throw tooLate();
        try {
          return await this.#call.local.transaction(begin);
        } catch (error) {
          if (state !== "waiting" || !isPoolTimeout(error)) throw error;
          poolTimeout = error;
        }
      }
    };
    await new Promise((resolve, reject) => {
      const cancel = wait.watch(Infinity, () => {
        cancel();
        if (state !== "waiting") return;
        state = "expired";
        reject(tooLate());
      });
      transact().finally(cancel).then(resolve, reject);
    });
  }

  #perform(db: Db, giveUp: GiveUp | undefined): Promise<Performed<T>> {
    const { local, work } = this.#call;
    const { transaction, dialect } = this.#ready;
    const tx = new LocalTransaction(local, db, dialect, giveUp);
    return tx.use(async (handle) => {
      const check = await this.#guard(tx);
      const workAndFlush = async (): Promise<T> => {
        const value = await work(handle, transaction);
        await tx.flush();
        return value;
      };
      let value: T;
      try {
        const limit = new Deadline(this.#check.remainingMs, this.#deadline.signal);
        value = await tx.call(
          () => tx.additions.runReserved(workAndFlush),
          limit,
          () => this.#tooSlow(undefined),
        );
      } catch (error) {
        throw this.#check.passed && hasCode(error, PRISMA_TIMEOUT) ? this.#tooSlow(error) : error;
      }
      this.#deadline.signal?.throwIfAborted();
      await this.#mark(tx, check);
      return { value, isMarked: true };
    });
  }

  /**
   * Runs before the function, and returns the check that must precede the mark. That check fails unless the same transaction
   * is still open. The mark alone would accept one that began after the function's rows were rolled back.
   */
  async #guard(tx: LocalTransaction<Db>): Promise<Check> {
    if (this.#ready.dialect === "postgres") {
      await tx.execute(NOTE_BEGUN);
      return (marks) => tx.execute(REQUIRE_BEGUN, ...constraintChecks(this.#decider.isTest), ...marks);
    }
    // The mark needs the first savepoint if the server has autocommit off.
    const hasSavepoint = (await tx.setSavepoint("assent_begun")) && (await tx.setSavepoint("assent_submitted"));
    if (!hasSavepoint) {
      tx.records?.add(); // reads the session's count of rollbacks
      await tx.records?.drain();
    }
    return async (marks) => {
      await (hasSavepoint ? tx.releaseSavepoint("assent_submitted", ENDED) : tx.records?.survivors());
      for (const mark of marks) await tx.execute(mark);
    };
  }

  async #mark(tx: LocalTransaction<Db>, check: Check): Promise<void> {
    const { mark, order } = this.#ready;
    const marks = mark ? [mark] : [];
    const explain = (error: unknown): never => {
      throw this.#explain(error);
    };
    if (!order) return check(marks).catch(explain);
    await check([]).catch(explain); // a deferred constraint can wait for a row, so it must precede the order request
    if (this.#check.passed) throw this.#tooSlow(undefined);
    const limit = new Deadline(this.#check.remainingMs, this.#deadline.signal);
    await order(limit).catch((error: unknown) => Promise.reject(this.#explainOrder(error, limit)));
    await tx.execute(...marks).catch(explain);
  }

  /** Returns the caller's error for a failure of the order request. */
  #explainOrder(cause: unknown, limit: Deadline): unknown {
    if (limit.signal?.aborted) return limit.signal.reason;
    if (cause instanceof Aborted && cause.reason === "CHECK_REFUSED") return this.#tooSlow(cause);
    if (!(cause instanceof Rejected && limit.passed)) return cause;
    const message =
      `the coordinator did not order the messages before the call's ${this.#ready.allowedMs} ms had passed, ` +
      `so nothing has committed: check that every shard has a leader; last: ${messageOf(cause)}`;
    return new Aborted(this.#ready.transaction.id, { reason: "IDLE_TIMEOUT", message, service: this.#call.local.service });
  }

  /** Returns the caller's error for a failure of the mark, or of the checks before it. */
  #explain(cause: unknown): unknown {
    const mistake = (message: string): UsageError => new UsageError(message, { cause });
    if (cause instanceof UsageError) return cause;
    if (hasCode(cause, NOT_BEGUN)) return mistake(`${ENDED}, or it ran RESET ALL`);
    if (hasCode(cause, FAILED_TRANSACTION))
      return mistake("the function ignored an SQL error, which aborted its local transaction: rethrow it, or use a savepoint");
    if (hasCode(cause, MARK_WITHOUT_WRITES)) return mistake(this.#ready.dialect === "postgres" ? WROTE_NOTHING : ENDED);
    // A late mark can also be a serialization failure, and Prisma ends the transaction itself.
    return hasCode(cause, MARK_TOO_LATE) || this.#check.passed ? this.#tooSlow(cause) : cause;
  }

  #noSlot(): Rejected {
    const message =
      `nothing was submitted, because too many other calls (reserveFirstLimit is ${this.#slots.limit}) ` +
      `still lacked a connection to ${this.#call.local.service} at the call's deadline`;
    const hint = "send fewer calls, or find out what holds the pool's connections";
    return new Rejected("OVERLOADED", message, { cause: "reserve_first_limit", hint });
  }

  #noConnection(cause: unknown): Aborted {
    const message =
      "the pool had no free connection in time, so nothing has committed: " +
      `enlarge the pool, lower reserveFirstLimit from ${this.#slots.limit}, ` +
      "or move the call out of a transaction that holds a connection";
    const abort = { reason: "NO_CONNECTION", message, service: this.#call.local.service, retry: true };
    return new Aborted(this.#ready.transaction.id, abort, cause ? { cause } : {});
  }

  #tooSlow(cause: unknown): Aborted {
    const message =
      `the wait for a connection and the function took more than ${this.#ready.allowedMs} ms, ` +
      "so nothing has committed: shorten the function, or raise the idle timeout (idleTimeoutMs) and timeoutMs";
    const abort = { reason: "IDLE_TIMEOUT", message, service: this.#call.local.service };
    return new Aborted(this.#ready.transaction.id, abort, { cause });
  }
}
