import { type Api, asTransaction, isForgotten, pathOf } from "./api.js";
import { Calls } from "./awaited.js";
import type { BranchSavepoints } from "./branch-savepoints.js";
import { backoffMs, Deadline, ignore, LONGEST_TIMER_MS } from "./deadline.js";
import { Aborted, OutcomeUnknown, Rejected, UsageError } from "./errors.js";
import { isObject } from "./json.js";
import type { Snapshot } from "./late-lock.js";
import type { Scope } from "./nodes.js";
import { Stop } from "./stop.js";
import { isAborted, isDecided, type Lock, type Transaction } from "./transaction.js";
import type { StepBody, Steps } from "./tx.js";

/** If a rollback takes longer, the coordinator's idle timeout ends the transaction instead. */
export const ROLLBACK_MS = 5000;
const CANCELED_ROLLBACK_MS = 1000;
/** How long a caller waits for the participants to apply a commit. An unavailable one must not block the caller. */
export const COMPLETION_MS = 1000;
/** A shorter wait is not worth a request. */
const MIN_COMPLETION_MS = 100;
/** Longer than the minute after which the coordinator reports an undo as stuck. */
const UNDO_MS = 90_000;
const NO_RESULTS =
  "the response lacks the step's results: they are too large or too deeply nested, or the step was retried after the commit";
const POLL_MS = 1000;
/** How long a function that gets the abort from a step can still use its own branch, for example to build its error. */
const STEP_GRACE_MS = 1000;

/**
 * Returns how much longer to wait for the completion of `t`, which a request sent at `requestedAt` has reported as committed.
 * A node may have waited already, and its time counts. Clocks can differ, so the time of the decision can only extend the wait.
 */
export function completionLeftMs(t: Transaction, requestedAt: number): number {
  const sinceRequest = performance.now() - requestedAt;
  const sinceDecision = t.decided_at ? Math.max(Date.now() - Date.parse(t.decided_at), 0) : Infinity;
  const leftMs = COMPLETION_MS - Math.min(sinceRequest, sinceDecision);
  return t.state !== "committed" && leftMs >= MIN_COMPLETION_MS ? leftMs : 0;
}

/** The response to a step. `isReadOnly` says that it has only run operations with shared keys. */
export interface Taken {
  results: unknown[];
  isReadOnly: boolean;
}

/** One interactive transaction, from its first step to its end. */
export class Attempt implements Steps {
  readonly id: string;
  readonly stop = new Stop();
  snapshot: Snapshot | undefined;
  savepoints: BranchSavepoints | undefined;
  readonly #api: Api;
  readonly #scope: Scope;
  readonly #calls = new Calls();
  #steps = 0;
  #closed = false;
  /** Why the transaction must not commit, even if the function catches the error. */
  #doomed: Aborted | Rejected | UsageError | undefined;
  /** The latest response that reported the abort. */
  #aborted: Transaction | undefined;
  /** What the response to the begin had, if that named the own branch. */
  #named: { ticket: unknown; receivedAt: number } | undefined;

  constructor(api: Api, scope: Scope, id: string) {
    this.#api = api;
    this.#scope = scope;
    this.id = id;
  }

  get trace(): Record<string, string> | undefined {
    return this.#scope.trace;
  }

  get cluster(): string | undefined {
    return this.#scope.cluster;
  }

  get deadline(): Deadline {
    return this.#scope.deadline;
  }

  get signal(): AbortSignal {
    return this.stop.signal;
  }

  /** Whether the coordinator has reported the abort. */
  get aborted(): boolean {
    return this.#aborted !== undefined;
  }

  /** Notes the response to a begin that carried the own branch, which was the first step. */
  noteNamedBranch(t: Transaction & { tickets?: unknown[] }): void {
    this.#steps++;
    this.#named = { ticket: t.state === "active" ? t.tickets?.[0] : undefined, receivedAt: performance.now() };
    if (isAborted(t)) this.#noteAbort(t);
  }

  /** Adds the operation of an own branch, unless the begin has done so, and returns its ticket. */
  async enlist(operation: object): Promise<unknown> {
    if (!this.#named) return this.step("operations", { operations: [operation] }, ([ticket]) => ticket);
    if (this.#doomed) throw this.#doomed;
    const { ticket, receivedAt } = this.#named;
    if (!isObject(ticket)) throw new Rejected("UNREACHABLE", "the response to the begin lacks the ticket of the own branch");
    return { ...ticket, timeout_ms: Math.max(Number(ticket.timeout_ms) - Math.floor(performance.now() - receivedAt), 1) };
  }

  /** Returns the value of `promise`, or throws if the transaction ends first. A short wait sends no request. */
  async whileActive<T>(promise: Promise<T>): Promise<T> {
    const boxed = promise.then((value) => ({ value }));
    for (;;) {
      const settled = await new Deadline(POLL_MS).race(boxed);
      if (settled) return settled.value;
      const t =
        this.#aborted ??
        (await this.#api.get(this.#within(POLL_MS), this.id).catch((error: unknown) => {
          if (isForgotten(error)) throw error;
        }));
      if (t && isAborted(t)) throw this.#noteAbort(t);
      if (t && t.state !== "active") throw new Rejected("COMMIT_ASKED", `transaction ${this.id} is already ${t.state}`);
    }
  }

  step<T>(route: "operations" | "locks", body: StepBody, pick: (results: unknown[]) => T): Promise<T> {
    if (this.#closed) throw new UsageError(`tx was used after the function of transaction ${this.id} returned`);
    const refusal = body.locks && this.snapshot?.refusal(body.locks);
    this.#doomed ??= refusal;
    const count = body.operations?.length ?? 0;
    const taken = refusal ? Promise.reject(refusal) : this.sendStep(++this.#steps, route, body, count);
    const step = { hasWritten: false };
    this.savepoints?.noteStep(step);
    const accept = ({ results, isReadOnly }: Taken): T => {
      step.hasWritten = count > 0 && !isReadOnly;
      return pick(results);
    };
    return this.#calls.track(
      taken.then(accept, (error: unknown) => {
        // Load must not decide which steps commit.
        if (error instanceof Rejected && error.reason === "OVERLOADED") this.#doomed ??= error;
        throw error instanceof OutcomeUnknown ? this.#unanswered(error) : error;
      }),
    );
  }

  beginCall(): string[] {
    return this.savepoints?.noteCall() ?? [];
  }

  /**
   * Takes the step whose key a call's token names, and returns false if another service has taken it. The step only repeats
   * a lock of the own branch, which has these `locks`. See docs/internals/savepoints.md.
   */
  async claimCall(token: string, service: string, locks: readonly Lock[], scope?: Scope): Promise<boolean> {
    const [held = "/"] = locks;
    const lock = typeof held === "string" ? { service, key: held } : { service, key: held.key, mode: held.mode };
    try {
      await this.send("locks", { step_key: `call/${token}`, locks: [lock] }, 0, scope);
      return true;
    } catch (error) {
      if (error instanceof Rejected && error.reason === "STEP_CONFLICT") return false;
      throw error instanceof OutcomeUnknown ? this.#unanswered(error) : error;
    }
  }

  /** The step may still take effect, although the function sees it fail. */
  #unanswered(error: OutcomeUnknown): Error {
    return (this.#doomed ??= new Aborted(
      this.id,
      { reason: "CLIENT_ROLLBACK", message: "a step got no definite response" },
      { cause: new Error(error.message) },
    ));
  }

  protected sendStep(step: number, route: "operations" | "locks", body: StepBody, count: number): Promise<Taken> {
    return this.send(route, { step, ...body }, count);
  }

  /** Sends a step, whose response must have `count` results. */
  protected async send(route: "operations" | "locks", body: object, count: number, scope = this.#scope): Promise<Taken> {
    if (this.#doomed) throw this.#doomed;
    const { id } = this;
    const { t, results, isReadOnly } = await this.#api.call(scope, {
      path: `${pathOf(id)}/${route}`,
      body,
      adds: "step",
      affects: id,
      accept(response) {
        const found = asTransaction(route === "locks" ? response : response.transaction, id);
        return (
          found && {
            t: found,
            results: response.results_omitted ? undefined : (response.results ?? []),
            isReadOnly: response.read_only === true,
          }
        );
      },
    });
    if (isAborted(t)) throw this.#noteAbort(t);
    if (t.state !== "active" || !Array.isArray(results) || results.length !== count) throw new OutcomeUnknown(id, NO_RESULTS);
    return { results, isReadOnly };
  }

  /** Calls the user's function, and throws unless the transaction may commit. */
  async perform<T>(work: () => T | PromiseLike<T>): Promise<T> {
    try {
      const value = await work();
      this.#calls.assertAwaited("step");
      if (this.#doomed) throw this.#doomed;
      this.#scope.deadline.signal?.throwIfAborted();
      this.stop.check();
      return value;
    } catch (error) {
      throw this.stop.caused(error) ? this.signal.reason : error;
    } finally {
      this.#closed = true;
    }
  }

  /** Checks for an abort and for a cancellation, either of which stops the work, until the returned function is called. */
  watch(heartbeatMs = POLL_MS): () => void {
    let sending: AbortController | undefined;
    const timer = setInterval(
      () => {
        if (sending || this.signal.aborted) return;
        sending = new AbortController();
        this.poll({ ...this.#scope, deadline: new Deadline(LONGEST_TIMER_MS, sending.signal) })
          .then((t) => isAborted(t) && this.#noteAbort(t), ignore)
          .finally(() => (sending = undefined));
      },
      Math.min(heartbeatMs, POLL_MS),
    );
    const unwatch = this.watchCaller();
    return () => {
      clearInterval(timer);
      sending?.abort();
      unwatch();
    };
  }

  protected poll(scope: Scope): Promise<Transaction> {
    return this.#api.call(scope, { path: `${pathOf(this.id)}/heartbeat`, accept: (body) => asTransaction(body, this.id) });
  }

  /** Once the deadline has passed, the commit would not be sent. The rollback need not wait for the function. */
  protected watchCaller(): () => void {
    const { deadline } = this;
    return deadline.watch(Infinity, () => {
      this.stop.request(deadline.signal?.reason ?? new Rejected("UNREACHABLE", "the call's deadline has passed"));
      if (!this.#aborted) void this.sendLast("rollback");
    });
  }

  /** Looks the transaction up, and throws if it has aborted. */
  async throwIfAborted(): Promise<void> {
    const t = this.#aborted ?? (await this.#api.get(this.#within(ROLLBACK_MS), this.id).catch(ignore));
    if (t && isAborted(t)) throw this.#noteAbort(t);
  }

  /** Requests the commit. Unless `wait` is `decided`, the participants then have a moment to apply it. */
  async commit(wait: "decided" | undefined): Promise<void> {
    const { id } = this;
    const request = (scope: Scope, until: string | undefined, onUnanswered?: () => Promise<void>): Promise<Transaction> =>
      this.#api.call(scope, {
        path: `${pathOf(id)}/commit`,
        body: { wait: until },
        affects: id,
        onUnanswered,
        accept: (body) => asTransaction(body, id, isDecided),
      });
    const requestedAt = performance.now();
    const t = await request(this.#scope, wait, () => this.sendLast("commit", { wait: "none" }));
    if (isAborted(t)) throw this.#noteAbort(t);
    const leftMs = wait ? 0 : completionLeftMs(t, requestedAt);
    if (leftMs > 0) await request(this.#within(leftMs), "completed").catch(ignore);
  }

  /** Ends a transaction whose caller has given up, so that it does not keep its idempotency key. The caller waits only briefly. */
  async sendLast(route: "commit" | "rollback", body?: object): Promise<void> {
    const scope = { ...this.#scope, deadline: new Deadline(ROLLBACK_MS) };
    const sent = this.#api.call(scope, { path: `${pathOf(this.id)}/${route}`, body, accept: () => true }).catch(ignore);
    await new Deadline(CANCELED_ROLLBACK_MS).race(sent);
  }

  /** Rolls back, and returns the aborted transaction, or undefined if the coordinator did not confirm that. */
  async rollback(): Promise<Transaction | undefined> {
    if (this.#aborted) return this.#aborted;
    const deadline = new Deadline(this.#scope.deadline.passed ? CANCELED_ROLLBACK_MS : ROLLBACK_MS);
    const t = await this.#api.rollback({ ...this.#scope, deadline }, this.id).catch(ignore);
    return t && isAborted(t) ? t : undefined;
  }

  /** Waits until the actions of the aborted transaction are undone, which a retry could overtake. It returns whether they are. */
  async undone(t: Transaction, withinMs = UNDO_MS): Promise<boolean> {
    const scope = this.#within(Math.min(withinMs, UNDO_MS));
    for (let poll = 1; ; poll++) {
      const branches = t.branches ?? [];
      if (t.hazard || t.restored || branches.some((b) => b.state === "hazard")) return false;
      if (
        branches.every((b) => b.when !== "before_commit" || ["undone", "refused", "not_contacted", "dropped"].includes(b.state))
      )
        return true;
      await scope.deadline.sleep(backoffMs(poll, 250));
      try {
        t = await this.#api.get(scope, this.id);
      } catch (error) {
        return isForgotten(error);
      }
    }
  }

  #within(ms: number): Scope {
    return { ...this.#scope, deadline: new Deadline(ms, this.#scope.deadline.signal) };
  }

  #noteAbort(t: Transaction): Aborted {
    this.#aborted = t;
    const error = new Aborted(this.id, t.abort);
    this.#doomed = error;
    this.stop.request(error, this.#calls.running ? STEP_GRACE_MS : 0);
    return error;
  }
}
