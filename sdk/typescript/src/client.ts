import { Api, asTransaction } from "./api.js";
import { Attempt, completionLeftMs } from "./attempt.js";
import {
  type AssentOptions,
  CALL_OPTIONS,
  type CallOptions,
  CLIENT_OPTIONS,
  type CommitOptions,
  type OutcomeOptions,
  type OwnOptions,
  type OwnRunOptions,
  type RunOptions,
  type SubmitOptions,
} from "./client-options.js";
import { serverError } from "./database.js";
import { backoffMs, Deadline } from "./deadline.js";
import { Aborted, OutcomeUnknown, Rejected, Replayed, UsageError } from "./errors.js";
import { asHolder, awaitHolder, checkKey, type KeyOutcome, keyOf, lookUpKey } from "./idempotency.js";
import { Ids } from "./ids.js";
import { Joined } from "./joined.js";
import type { Local } from "./local.js";
import { commitArguments, commitLocally, type LocalWork } from "./local-commit.js";
import { assertOutside, inside } from "./nesting.js";
import type { Scope } from "./nodes.js";
import { checkOptions } from "./options.js";
import { MaybePrepared, type NamedBranch, OwnBranches } from "./own.js";
import { type ReservedWork, ReserveFirst, reserveFirstArguments } from "./reserve-first.js";
import { BackgroundChecks } from "./return-early.js";
import { Slots, TIMELY_SHARE } from "./slots.js";
import { IDLE_TIMEOUT_MS, Submission } from "./submission.js";
import {
  duration,
  encodeLocks,
  encodeOperation,
  isAborted,
  isCommitted,
  type Operation,
  type Transaction,
} from "./transaction.js";
import { Tx } from "./tx.js";

const SUBMIT_TIMEOUT_MS = 10_000;
/** The coordinator adds up to a minute for the timeouts of a submission's actions. */
const LONGEST_DEFAULT_TIMEOUT_MS = SUBMIT_TIMEOUT_MS + 60_000;
const RUN_TIMEOUT_MS = 60_000;
const TRIES = 10;
const RESERVE_FIRST_LIMIT = 128;
/** How long a call keeps trying beyond its transaction's timeout. */
const GRACE_MS = 10_000;

/** The headers of a request, from `node:http` or the Fetch API. */
export type IncomingHeaders = { get(name: string): string | null } | Record<string, string | string[] | undefined>;

type Work<Arg, T> = (arg: Arg) => T | PromiseLike<T>;

/** A client of a coordinator cluster. Create one and share it; it connects at its first call. */
export class Assent<Db = never> {
  readonly #api: Api;
  readonly #ids = new Ids();
  readonly #own: OwnBranches<Db> | undefined;
  readonly #trace: AssentOptions<Db>["trace"];
  readonly #failFast: boolean;
  readonly #background: BackgroundChecks | undefined;
  readonly #reserveFirstLimit: number;
  /** By deciding service. */
  readonly #slots = new Map<string, Slots>();

  constructor(options: AssentOptions<Db> = {}) {
    checkOptions("Assent", options, CLIENT_OPTIONS);
    this.#reserveFirstLimit = options.reserveFirstLimit ?? RESERVE_FIRST_LIMIT;
    if (!Number.isInteger(this.#reserveFirstLimit) || this.#reserveFirstLimit < 1)
      throw new UsageError("reserveFirstLimit must be a whole number of at least 1");
    this.#api = new Api(options);
    this.#own = options.own && new OwnBranches(options.own);
    this.#trace = options.trace;
    this.#failFast = options.failFast ?? false;
    this.#background = options.returnEarly ? new BackgroundChecks(options) : undefined;
  }

  /**
   * Runs a one-shot transaction, and returns it once it is committed.
   *
   * @throws {Aborted | Rejected | OutcomeUnknown}
   */
  async submit(operations: readonly Operation[], options: SubmitOptions = {}): Promise<Transaction> {
    checkOptions("submit", options, CALL_OPTIONS);
    const { timeoutMs, wait, labels } = options;
    const key = keyOf(options);
    // If a service is down, the submission can wait for its whole timeout before it begins.
    const scope = this.#submissionScope(options, 2);
    const body = {
      operations: operations.map(encodeOperation),
      timeout: duration(timeoutMs),
      wait,
      labels,
      idempotency_key: key,
    };
    let committed: Transaction | undefined;
    const send = (id: string): Promise<Transaction> =>
      this.#api.call(scope, {
        path: "/v1/transactions",
        adds: "transaction",
        body: { id, ...body },
        affects: id,
        key,
        accept: (response) =>
          asHolder(response, id, key) ??
          asTransaction(response, id, (t) => {
            if (key && !options.id) delete t.replayed; // a retry within this call is not a duplicate
            if (isCommitted(t)) committed = t;
            return isAborted(t) || (wait === "completed" ? t.state === "committed" : isCommitted(t));
          }),
      });
    try {
      const t = await (options.id === undefined ? this.#ids.use(key, undefined, send) : send(options.id));
      if (isAborted(t)) throw new Aborted(t.id, t.abort);
      return wait === "completed" ? await awaitHolder(this.#api, scope, t) : t;
    } catch (error) {
      if (committed) return committed;
      // The caller may have used its id before, in a transaction that is now forgotten.
      if (options.id && error instanceof Rejected && error.reason === "ID_EXPIRED")
        throw new OutcomeUnknown(options.id, error.message);
      throw error;
    }
  }

  /**
   * Calls `work` in an ordinary local transaction, and returns its value. The operations that it pushes commit if and only
   * if that transaction does. After a conflict at one of them, `work` is called again in a new local transaction.
   *
   * @throws {Replayed} if another call with the same `idempotencyKey` has committed. The local work is rolled back.
   * @throws {OutcomeUnknown | LocalCommitLost} if the local work may have committed. After any other error, no operation has.
   */
  commit<LocalDb, T>(local: Local<LocalDb>, work: LocalWork<LocalDb, T>): Promise<T>;
  commit<LocalDb, T>(local: Local<LocalDb>, options: CommitOptions, work: LocalWork<LocalDb, T>): Promise<T>;
  async commit<LocalDb, T>(
    local: Local<LocalDb>,
    second: CommitOptions | LocalWork<LocalDb, T>,
    third?: LocalWork<LocalDb, T>,
  ): Promise<T> {
    const { options, work } = commitArguments<CommitOptions, LocalDb, T>(local, second, third);
    assertOutside();
    const submissionMs = (options.timeoutMs ?? LONGEST_DEFAULT_TIMEOUT_MS) + GRACE_MS;
    return this.#decideLocally(local.service, options, (submission) =>
      commitLocally(local, submission, work, options.signal, submissionMs),
    );
  }

  /**
   * Submits `operations`, and takes a connection only once they are ready. It then calls `work` once in an ordinary local
   * transaction, with their results, and returns its value. The operations commit if and only if that transaction does.
   *
   * If an operation has an `order`, one more request follows `work`, which keeps the messages in commit order. If that request
   * fails, the call rolls back.
   *
   * @throws {Aborted | Replayed} after a refusal or for a duplicate, without calling `work`.
   * @throws {OutcomeUnknown | LocalCommitLost} if the local work may have committed. After any other error, no operation has.
   */
  reserveFirst<LocalDb, T>(local: Local<LocalDb>, operations: readonly Operation[], work: ReservedWork<LocalDb, T>): Promise<T>;
  reserveFirst<LocalDb, T>(
    local: Local<LocalDb>,
    operations: readonly Operation[],
    options: CommitOptions,
    work: ReservedWork<LocalDb, T>,
  ): Promise<T>;
  async reserveFirst<LocalDb, T>(
    local: Local<LocalDb>,
    operations: readonly Operation[],
    third: CommitOptions | ReservedWork<LocalDb, T>,
    fourth?: ReservedWork<LocalDb, T>,
  ): Promise<T> {
    const { options, call } = reserveFirstArguments<CommitOptions, LocalDb, T>(local, operations, third, fourth);
    const slots = this.#slots.get(local.service) ?? new Slots(this.#reserveFirstLimit);
    this.#slots.set(local.service, slots);
    const scope = this.#submissionScope(options);
    const attempt = (submission: Submission): Promise<T> => new ReserveFirst(call, submission, slots, scope.deadline).run();
    return this.#decideLocally(local.service, options, attempt, scope);
  }

  /**
   * Calls `work` in a transaction, commits that, and returns the function's value. With `locks`, the transaction
   * has an own branch in `tx.db`. If `work` throws, the transaction is rolled back and the error is rethrown.
   *
   * After a conflict, `work` is called again in a new transaction, so it must have no other side effects.
   *
   * @throws {Replayed} if another call with the same `idempotencyKey` has committed.
   * @throws {OutcomeUnknown} if the transaction may have committed. After any other error, it has not.
   */
  run<T>(work: Work<Tx, T>): Promise<T>;
  run<T>(options: OwnRunOptions, work: Work<Tx<Db>, T>): Promise<T>;
  run<T>(options: RunOptions, work: Work<Tx, T>): Promise<T>;
  async run<T>(first: Partial<OwnRunOptions> | Work<Tx, T>, second?: Work<Tx, T> | Work<Tx<Db>, T>): Promise<T> {
    const options = typeof first === "function" ? {} : first;
    const work = (typeof first === "function" ? first : second) as Work<Tx<Db>, T>;
    if (typeof work !== "function") throw new UsageError("run needs a function as its last argument");
    checkOptions("run", options, CALL_OPTIONS);
    assertOutside();
    const { locks, lockAtBegin, timeoutMs, idleTimeoutMs = IDLE_TIMEOUT_MS, tries = TRIES, labels } = options;
    if (lockAtBegin && !locks) throw new UsageError("lockAtBegin applies to an own branch: name its keys in locks");
    const own = locks && this.#ownBranches();
    const begin = {
      timeout: duration(timeoutMs),
      idle_timeout: duration(idleTimeoutMs),
      labels,
      idempotency_key: keyOf(options),
    };
    let previous: Attempt | undefined;
    const limitMs = timeoutMs ?? RUN_TIMEOUT_MS;
    for (let tried = 1; ; tried++) {
      const named = own && lockAtBegin ? await own.name(locks, this.#deadline(limitMs, options)) : undefined;
      const attempt = await this.#begin(begin, options, previous, named);
      const unwatch = attempt.watch(idleTimeoutMs / 3);
      let commitRequested = false;
      try {
        const perform = (db?: Db): Promise<T> => attempt.perform(() => inside(attempt.id, () => work(new Tx(attempt, db))));
        const value = await (own ? own.prepare(attempt, locks, perform, named) : perform()).finally(unwatch);
        commitRequested = true;
        await attempt.commit(options.wait);
        return value;
      } catch (error) {
        unwatch();
        if (commitRequested && error instanceof OutcomeUnknown) throw error;
        attempt.stop.request(error); // for the calls that the function has left running
        // The function may have seen a conflict only as the failure of a service that it called.
        const t = await attempt.rollback();
        if (!t || !(t.abort?.retry || serverError(error)?.sqlstate === "AS003")) throw error;
        if (!t.abort?.retry || tried >= tries || options.signal?.aborted || !(await attempt.undone(t))) {
          throw error instanceof Aborted && error.id === t.id && error.retry
            ? error
            : new Aborted(t.id, t.abort, { cause: error });
        }
      }
      previous = attempt;
      await attempt.deadline.sleep(backoffMs(tried - 1, 25));
    }
  }

  /**
   * Calls `work` in an own branch of the caller's transaction, and prepares that. `headers` are those of the request,
   * to which the caller has added `tx.headers()`. Respond only after this returns, because the caller then commits.
   *
   * `work` can add operations and messages through `tx`. A service can join a transaction only once.
   *
   * If this throws, the transaction aborts even if the caller ignores the response. A retry can still join if
   * `work` itself failed, had sent no step, and had called no service that wrote.
   */
  async join<T>(headers: IncomingHeaders, options: OwnOptions, work: (db: Db, tx: Tx<Db>) => T | PromiseLike<T>): Promise<T> {
    const own = this.#ownBranches();
    const id = transactionIn(headers);
    const callTokens = headerIn(headers, "assent-call").match(/[^\s,]+/g) ?? [];
    const joined = new Joined(this.#api, this.#scope(RUN_TIMEOUT_MS + GRACE_MS, options), id, own.service, callTokens);
    const unwatch = joined.watch();
    try {
      checkOptions("join", options, CALL_OPTIONS);
      if (!Array.isArray(options.locks))
        throw new UsageError('join needs the keys to lock, as in join(headers, { locks: ["items/1"] }, …)');
      if ((options as OwnRunOptions).lockAtBegin)
        throw new UsageError("join cannot take lockAtBegin, because its transaction has already begun");
      if (keyOf(options))
        throw new UsageError("join cannot take an idempotency key: give it to the caller that begins the transaction");
      const value = await own.prepare(joined, options.locks, (db) =>
        joined.perform(() => inside(id, () => work(db, new Tx(joined, db)))),
      );
      await joined.reportWrite(options.locks);
      return value;
    } catch (error) {
      joined.stop.request(error);
      if (error instanceof MaybePrepared) {
        if (!(await joined.abort())) throw new OutcomeUnknown(id, error.message);
      } else if (!(await joined.isRetryable(options.locks))) {
        await joined.abort();
      }
      throw error;
    } finally {
      unwatch();
    }
  }

  /** Returns the state of a transaction. It throws `Rejected` with `NOT_FOUND` or `ID_EXPIRED` if there is no record of it. */
  async get(id: string, options: CallOptions = {}): Promise<Transaction> {
    checkOptions("get", options, CALL_OPTIONS);
    return this.#api.get(this.#scope(GRACE_MS, options), id);
  }

  /**
   * Returns what became of an idempotency key, and waits while a transaction with that key is open.
   *
   * @throws {Rejected} with `IDEMPOTENCY_KEY_IN_USE` if it stays open.
   */
  async outcome(idempotencyKey: string, options: OutcomeOptions = {}): Promise<KeyOutcome> {
    checkOptions("outcome", options, CALL_OPTIONS);
    const scope = this.#scope(options.timeoutMs ?? SUBMIT_TIMEOUT_MS + GRACE_MS, options);
    return lookUpKey(this.#api, scope, checkKey(idempotencyKey));
  }

  /** Aborts an undecided transaction, or ensures that it never begins. It throws `Rejected` with `ALREADY_COMMITTED` if it is too late. */
  async rollback(id: string, options: CallOptions = {}): Promise<Transaction> {
    checkOptions("rollback", options, CALL_OPTIONS);
    return this.#api.rollback(this.#scope(GRACE_MS, options), id);
  }

  /** Waits for the pending requests of `returnEarly`, for up to 10 seconds. Call it before `process.exit`, which would drop them. */
  async drain(): Promise<void> {
    await this.#background?.drain();
  }

  /**
   * Closes the connections to the coordinator, which ends calls in progress. The own database stays open. The pending
   * requests of `returnEarly` are still sent, and keep the process alive meanwhile.
   */
  close(): void {
    this.#background?.close();
    this.#api.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /** Calls `attempt` with a new submission, and again if that submission loses a conflict. With `shared`, all have one deadline. */
  async #decideLocally<T>(
    service: string,
    options: CommitOptions,
    attempt: (submission: Submission) => Promise<T>,
    shared?: Scope,
  ): Promise<T> {
    const { locks, timeoutMs, idleTimeoutMs, tries = TRIES, labels, wait, signal } = options;
    const fields = {
      decided_by: { service, locks: encodeLocks(locks) },
      timeout: duration(timeoutMs),
      idle_timeout: duration(idleTimeoutMs),
      labels,
      idempotency_key: keyOf(options),
    };
    const newScope = (): Scope => shared ?? this.#submissionScope(options);
    const request = { fields, wait, failFast: this.#failFast, background: this.#background, signal, newScope };
    let conflict: unknown;
    for (let tried = 1; ; tried++) {
      signal?.throwIfAborted();
      const submission = new Submission(this.#api, this.#ids, request);
      try {
        return await attempt(submission);
      } catch (error) {
        // The deadline has cut a retry off, so the conflict is why the call has failed.
        if (conflict && shared?.deadline.passed && !signal?.aborted && !submission.hasResponse) throw conflict;
        const retryBy = shared?.deadline.share(TIMELY_SHARE); // the attempt may have extended the deadline
        if (tried >= tries || !(await submission.mayRetry(retryBy?.remainingMs)) || retryBy?.passed) throw error;
        conflict = error;
      }
      await new Deadline(Infinity, signal).sleep(backoffMs(tried - 1, 25));
    }
  }

  /** Begins a transaction. If this throws, it has released the connection of `named`. */
  async #begin(
    body: { idempotency_key?: string },
    options: RunOptions,
    previous: Attempt | undefined,
    named: NamedBranch<Db> | undefined,
  ): Promise<Attempt> {
    const key = body.idempotency_key;
    try {
      const scope = { ...this.#scope((options.timeoutMs ?? RUN_TIMEOUT_MS) + GRACE_MS, options), cluster: previous?.cluster };
      return await this.#ids.use(key, previous?.id, async (id) => {
        const attempt = new Attempt(this.#api, scope, id);
        const requestedAt = performance.now();
        const t = await this.#api.call(scope, {
          path: "/v1/transactions:begin",
          adds: "transaction",
          body: { id, retry_of: previous?.id, ...body, operations: named && [named.operation] },
          key,
          onUnanswered: () => attempt.sendLast("rollback"), // which also rejects a begin that arrives after it
          accept: (response) => asTransaction(response, id) ?? asHolder(response, id, key),
        });
        if (t.id === id) {
          if (named) attempt.noteNamedBranch(t);
          return attempt;
        }
        named?.connection.release();
        const deadline = new Deadline(completionLeftMs(t, requestedAt), scope.deadline.signal);
        throw new Replayed(options.wait || deadline.passed ? t : await awaitHolder(this.#api, { ...scope, deadline }, t));
      });
    } catch (error) {
      named?.connection.release();
      throw error;
    }
  }

  #ownBranches(): OwnBranches<Db> {
    if (!this.#own)
      throw new UsageError('an own branch needs a database, as in new Assent({ own: fromPg(pool, { service: "shop-db" }) })');
    return this.#own;
  }

  #deadline(ms: number, { signal }: CallOptions): Deadline {
    if (Number.isNaN(ms) || typeof ms !== "number") throw new UsageError("timeoutMs must be a number of milliseconds");
    return new Deadline(ms, signal);
  }

  /** Allows for a submission's timeout, or a multiple of it. */
  #submissionScope(options: SubmitOptions | CommitOptions, multiple = 1): Scope {
    const scope = this.#scope(multiple * (options.timeoutMs ?? SUBMIT_TIMEOUT_MS) + GRACE_MS, options);
    return options.timeoutMs === undefined ? { ...scope, assumedTimeoutMs: SUBMIT_TIMEOUT_MS } : scope;
  }

  #scope(ms: number, options: CallOptions): Scope {
    const deadline = this.#deadline(ms, options);
    if (!this.#trace) return { deadline };
    const injected: Record<string, string> = {};
    this.#trace(injected);
    // Tracing must not break a request.
    const sendable = Object.entries(injected).filter(
      ([name, value]) => /^trace(parent|state)$/i.test(name) && /^[ -~]{1,4096}$/.test(value),
    );
    return { deadline, trace: Object.fromEntries(sendable) };
  }
}

function headerIn(headers: IncomingHeaders, name: string): string {
  const value =
    typeof headers.get === "function"
      ? headers.get(name)
      : Object.entries(headers).find(([key]) => key.toLowerCase() === name)?.[1];
  return String(value ?? "").trim();
}

function transactionIn(headers: IncomingHeaders): string {
  const id = headerIn(headers, "assent-transaction");
  if (!/^[0-9a-f-]{36}$/.test(id))
    throw new UsageError(
      "the request needs one Assent-Transaction header with a transaction id: its sender must add tx.headers()",
    );
  return id;
}
