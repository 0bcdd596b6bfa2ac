// Lets the application's own COMMIT decide a submission:
//
//   local work --> submit with decided_by --> callbacks --> run the mark --> COMMIT --> request the commit (the agent's check)
//
// A failure before COMMIT rolls the local transaction back, so nothing can commit. After that, only the check knows.
// This file has the local side. See submission.ts for the coordinator's, and savepoints.ts for what a rollback drops.
// See reserve-first.ts for the order of steps in which the submission comes first.
import type { Operations } from "./additions.js";
import { CALL_OPTIONS } from "./client-options.js";
import { Deadline, ignore } from "./deadline.js";
import { Aborted, UsageError } from "./errors.js";
import { type Dialect, isLocal, type Local, submissionTimes } from "./local.js";
import { constraintChecks, type GiveUp, LocalTransaction } from "./local-transaction.js";
import { checkOptions } from "./options.js";
import type { Operation, Transaction } from "./transaction.js";
import { asLibrary } from "./typeorm.js";

export type LocalWork<Db, T> = (db: Db, operations: Operations<Db>) => T | PromiseLike<T>;

/** The function that an adapter's `transaction` calls. */
export type Perform<Db> = (db: Db) => Promise<void>;

/** The result of the steps before the COMMIT. `isMarked` says whether that COMMIT decides a submission. */
export interface Performed<T> {
  value: T;
  isMarked: boolean;
}

/** The response to a submission whose operations are ready. */
export interface Ready {
  transaction: Transaction;
  mark?: string;
  /** The deciding database's. */
  dialect?: Dialect;
  /** How long the local transaction has until the coordinator runs the check by itself. */
  allowedMs: number;
  /** Set if the messages still need their place in the order queues. The mark may run only after this has succeeded. */
  order?: (limit: Deadline) => Promise<void>;
}

/** The other side of one local transaction: the coordinator, or a test's recorder. */
export interface Decider {
  /** Whether the local transaction may be a savepoint in a test's transaction, whose settings must not change. */
  readonly isTest: boolean;
  /** Returns whether anything needs a submission. */
  isNeeded(operations: Operation[]): boolean;
  /** Returns once the operations are ready. With `orderLater`, the result may have the step `order`. */
  submit(operations: Operation[], orderLater?: boolean): Promise<Ready>;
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
  if (!isLocal(local) || typeof work !== "function")
    throw new UsageError('commit needs a database and a function, as in commit(localPg("shop-db", pool), work)');
  const options = typeof second === "function" ? {} : second;
  checkOptions("commit", options, CALL_OPTIONS);
  return { options, work };
}

/**
 * Calls `transact`, which runs `perform` in a local transaction, and reports the end of that transaction to the decider.
 * Neither a submission nor its mark is ever used in another local transaction.
 */
export async function decide<Db, T>(
  local: Local<Db>,
  decider: Decider,
  transact: (perform: Perform<Db>) => PromiseLike<unknown>,
  perform: (db: Db, giveUp: GiveUp | undefined) => Promise<Performed<T>>,
): Promise<T> {
  let performed: Promise<Performed<T>> | undefined;
  let failure: { error: unknown } | undefined;
  let giveUp!: GiveUp;
  const givenUp = new Promise<never>((_, reject) => (giveUp = reject));
  try {
    const performOnce: Perform<Db> = async (db) => {
      if (performed) throw new UsageError("transaction must call its function only once: retry the whole commit instead");
      const steps = perform(db, decider.isTest ? undefined : giveUp); // a test's transaction must keep its connection
      performed = Promise.race([steps, givenUp]);
      performed.catch(ignore);
      await steps;
    };
    await Promise.race([asLibrary(() => transact(performOnce)), givenUp]);
  } catch (error) {
    failure = { error };
  }
  // The requests below wait for the local transaction, which has ended by now, or has no mark.
  if (!performed) throw await decider.release(failure?.error ?? new UsageError("transaction must call its function"));
  const { value, isMarked } = await performed.catch(async (error: unknown) => {
    throw await decider.release(error);
  });
  if (isMarked) await decider.confirm(failure);
  else if (failure) throw failure.error;
  return value;
}

/** Runs one attempt of `commit`, whose submission can take `submissionMs`. */
export async function commitLocally<Db, T>(
  local: Local<Db>,
  decider: Decider,
  work: LocalWork<Db, T>,
  signal?: AbortSignal,
  submissionMs = 0,
): Promise<T> {
  const dialect = await dialectOf(local);
  const perform = (db: Db, giveUp: GiveUp | undefined): Promise<Performed<T>> => {
    const tx = new LocalTransaction(local, db, dialect, giveUp);
    return tx.use(async (handle) => {
      await tx.records?.begin();
      const value = await tx.call(() => work(handle, tx.additions.operations), new Deadline(Infinity, signal));
      await tx.flush();
      const operations = await tx.additions.close();
      if (!decider.isNeeded(operations)) return { value, isMarked: false };
      if (dialect === "postgres") for (const check of constraintChecks(decider.isTest)) await tx.query(check);
      const ready = await decider.submit(operations);
      if (tx.additions.hasCallbacks) await runCallbacks(tx, local.service, ready, handle);
      if (ready.mark) await tx.execute(ready.mark);
      return { value, isMarked: true };
    });
  };
  const transact = (begun: Perform<Db>): PromiseLike<unknown> => {
    submissionTimes.set(begun, submissionMs);
    return local.transaction(begun);
  };
  return decide(local, decider, transact, perform);
}

export async function dialectOf<Db>({ tracking }: Local<Db>): Promise<Dialect | undefined> {
  if (!tracking) return undefined;
  const dialect = await tracking.dialect?.();
  if ((dialect !== "postgres" && dialect !== "mysql") || typeof tracking.query !== "function")
    throw new UsageError('tracking needs the methods query and dialect, which returns "postgres" or "mysql"');
  return dialect;
}

/** Fails if a callback undoes earlier work. Without a savepoint, the mark still notices an ended transaction. */
async function runCallbacks<Db>(tx: LocalTransaction<Db>, service: string, ready: Ready, handle: Db): Promise<void> {
  const { transaction, allowedMs } = ready;
  const message =
    `beforeCommit took more than ${allowedMs} ms, so nothing has committed: ` +
    "shorten the callback, or raise the idle timeout (idleTimeoutMs) and timeoutMs";
  const tooSlow = (): Aborted => new Aborted(transaction.id, { reason: "IDLE_TIMEOUT", message, service });
  const hasSavepoint = await tx.setSavepoint("assent_submitted");
  await tx.call(() => tx.additions.runCallbacks(transaction, handle, () => tx.flush()), new Deadline(allowedMs), tooSlow);
  if (!hasSavepoint) return;
  const mistake = "beforeCommit has undone earlier work, or ignored an SQL error, so the transaction is rolled back";
  await tx.releaseSavepoint("assent_submitted", mistake);
}
