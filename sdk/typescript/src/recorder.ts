import { Assent } from "./client.js";
import type { CommitOptions } from "./client-options.js";
import { Deadline, LONGEST_TIMER_MS } from "./deadline.js";
import { Aborted, Replayed, UsageError } from "./errors.js";
import { checkKey, type KeyOutcome, keyOf } from "./idempotency.js";
import { newId } from "./ids.js";
import { parse, stringify } from "./json.js";
import type { Dialect, Local } from "./local.js";
import { commitArguments, commitLocally, type Decider, dialectOf, type LocalWork } from "./local-commit.js";
import { assertOutside } from "./nesting.js";
import { guardOmitted } from "./omitted.js";
import { type ReservedWork, ReserveFirst, reserveFirstArguments } from "./reserve-first.js";
import { Slots } from "./slots.js";
import type { Abort, Branch, Operation, Transaction } from "./transaction.js";

/** What a local commit would have submitted. */
export interface RecordedSubmission {
  /** The deciding service. */
  service: string;
  operations: Operation[];
  idempotencyKey?: string;
  labels?: Record<string, string>;
}

function unsupported(): Promise<never> {
  return Promise.reject(
    new UsageError("a Recorder supports only commit, reserveFirst and outcome: use startCoordinator for other calls"),
  );
}

function withoutResults({ result: _result, results: _results, ...branch }: Branch): Branch {
  return { ...branch, results_omitted: true };
}

/** Takes the place of the client in a unit test. The local work really commits, but its operations are only recorded. */
export class Recorder<Db = never> extends Assent<Db> {
  /** The submissions of the local transactions that have committed, in order. */
  readonly submissions: RecordedSubmission[] = [];
  /** Returns an operation's result, for `beforeCommit` and `reserveFirst`. By default, that is null. */
  resultOf: (operation: Operation) => unknown = () => null;
  readonly #createdAt = new Date();
  readonly #holders = new Map<string, Transaction>();
  #refusal: Abort | undefined;
  #omitted = new Set<string>();

  override submit: Assent<Db>["submit"] = unsupported;
  override run: Assent<Db>["run"] = unsupported;
  override join: Assent<Db>["join"] = unsupported;
  override get: Assent<Db>["get"] = unsupported;
  override rollback: Assent<Db>["rollback"] = unsupported;

  constructor() {
    super({ endpoints: "http://127.0.0.1" }); // never contacted, but it overrides the environment's
  }

  /** Makes the next submission abort as if `service` had refused its operation at `position`. */
  refuseNext(service: string, message: string, code?: string, position = 0): void {
    this.#refusal = { reason: "VOTED_NO", service, message, code, position };
  }

  /** Makes the next submission's response lack the results of `service`. */
  omitNextResults(service: string): void {
    this.#omitted.add(service);
  }

  override commit<LocalDb, T>(local: Local<LocalDb>, work: LocalWork<LocalDb, T>): Promise<T>;
  override commit<LocalDb, T>(local: Local<LocalDb>, options: CommitOptions, work: LocalWork<LocalDb, T>): Promise<T>;
  override async commit<LocalDb, T>(
    local: Local<LocalDb>,
    second: CommitOptions | LocalWork<LocalDb, T>,
    third?: LocalWork<LocalDb, T>,
  ): Promise<T> {
    const { options, work } = commitArguments<CommitOptions, LocalDb, T>(local, second, third);
    assertOutside();
    return commitLocally(local, this.#decider(local.service, options), work);
  }

  override reserveFirst<LocalDb, T>(
    local: Local<LocalDb>,
    operations: readonly Operation[],
    work: ReservedWork<LocalDb, T>,
  ): Promise<T>;
  override reserveFirst<LocalDb, T>(
    local: Local<LocalDb>,
    operations: readonly Operation[],
    options: CommitOptions,
    work: ReservedWork<LocalDb, T>,
  ): Promise<T>;
  override async reserveFirst<LocalDb, T>(
    local: Local<LocalDb>,
    operations: readonly Operation[],
    third: CommitOptions | ReservedWork<LocalDb, T>,
    fourth?: ReservedWork<LocalDb, T>,
  ): Promise<T> {
    const { options, call } = reserveFirstArguments<CommitOptions, LocalDb, T>(local, operations, third, fourth);
    const decider = this.#decider(local.service, options, await dialectOf(local));
    return new ReserveFirst(call, decider, new Slots(Infinity), new Deadline(Infinity, options.signal)).run();
  }

  override async outcome(idempotencyKey: string): Promise<KeyOutcome> {
    const transaction = this.#holders.get(checkKey(idempotencyKey));
    return { state: transaction ? "committed" : "no_record", transaction, knownSince: this.#createdAt };
  }

  #decider(service: string, options: CommitOptions, dialect?: Dialect): Decider {
    const { labels, locks, signal } = options;
    const key = keyOf(options);
    const transaction: Transaction = { id: newId(), state: "preparing", labels, idempotency_key: key };
    const submission: RecordedSubmission = {
      service,
      operations: [],
      ...(key && { idempotencyKey: key }),
      ...(labels && { labels }),
    };
    return {
      isTest: true,
      isNeeded(operations) {
        signal?.throwIfAborted();
        return operations.length > 0 || Boolean(key) || Boolean(locks?.length);
      },
      submit: async (operations) => {
        const holder = key && this.#holders.get(key);
        if (holder) throw new Replayed({ ...holder, replayed: true });
        const refusal = this.#refusal;
        const omitted = this.#omitted;
        this.#refusal = undefined;
        this.#omitted = new Set();
        if (refusal) throw new Aborted(transaction.id, refusal);
        submission.operations.push(...operations.map((operation) => ({ ...operation }))); // without getters
        transaction.branches = this.#branches(operations).map((branch) =>
          omitted.has(branch.service) ? withoutResults(branch) : branch,
        );
        return { transaction: guardOmitted(transaction), dialect, allowedMs: LONGEST_TIMER_MS };
      },
      release: async (error) => error,
      confirm: async (failure) => {
        if (failure) throw failure.error;
        this.submissions.push(submission);
        if (key)
          this.#holders.set(
            key,
            guardOmitted({
              ...transaction,
              state: "committed",
              branches: transaction.branches?.map((branch) => ({ ...branch })),
            }),
          );
      },
    };
  }

  /** As at the coordinator, a service's operations share a branch, and each action has its own. */
  #branches(operations: Operation[]): Branch[] {
    const branches: Branch[] = [];
    for (const operation of operations) {
      const { service, action } = operation;
      const result = parse(stringify(this.resultOf(operation)));
      const shared = branches.find((branch) => branch.service === service && branch.results);
      if (action) branches.push({ service, action, state: "done", result });
      else if (shared) shared.results!.push(result);
      else branches.push({ service, state: "prepared", results: [result] });
    }
    return branches;
  }
}
