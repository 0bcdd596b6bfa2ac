import { Breaker, coordinatorDown, type Passage } from "./breaker.js";
import { backoffMs } from "./deadline.js";
import { messageOf, OutcomeUnknown, Rejected, UsageError } from "./errors.js";
import { isObject, stringify } from "./json.js";
import { Nodes, PATIENCE_MS, type Scope } from "./nodes.js";
import { type NewWork, OverloadRetries, RetryBudget } from "./overload.js";
import type { ConnectionOptions } from "./settings.js";
import { parseObject, readRejection, retryDelayMs } from "./status.js";
import type { Transaction } from "./transaction.js";

/** Rejections that follow from the transaction's id or record, and so apply to earlier attempts too. */
const FINAL = new Set([
  "INVALID_ID",
  "ID_CONFLICT",
  "IDEMPOTENCY_KEY_HAZARD",
  "ALREADY_COMMITTED",
  "ONE_PHASE_PENDING",
  "NOT_INTERACTIVE",
  "STEP_CONFLICT",
  "COMMIT_ASKED",
]);
/** The only reasons with a 5xx status which prove that an attempt had no effect. */
const TURNED_AWAY = new Set(["OVERLOADED", "NOT_READY", "NOT_LEADER", "UPGRADE_PENDING", "HISTORY_INCOMPLETE", "CLUSTER_HELD"]);
const KEY_IN_USE = "IDEMPOTENCY_KEY_IN_USE";
const REPEAT = "repeat the call with the same idempotency key";
const NO_RESULT = "the call was canceled or its deadline had passed";
const MAX_BACKOFF_MS = 500;

export interface Call<T> {
  method?: string;
  path: string;
  body?: object;
  /**
   * The transaction whose outcome is unknown if an attempt may have been accepted. Omit it if an unnoticed effect
   * is harmless: the call then fails only with `Rejected`.
   */
  affects?: string;
  /** The idempotency key in the body. */
  key?: string;
  adds?: NewWork;
  /** Whether to give up during an outage. Only for a request that cannot commit by itself. */
  failFast?: boolean;
  /** Whether to give up at once if the cluster has yet to be upgraded for this request. */
  optional?: boolean;
  /** Called before the call fails, if an attempt may have been accepted. */
  onUnanswered?(): Promise<unknown>;
  /** Returns the call's value from the body of a 200, or undefined to repeat the request. */
  accept(body: Record<string, unknown>): T | undefined;
}

/** Retries the coordinator's idempotent requests, and tracks whether a failed one may have taken effect. */
export class Api {
  readonly #nodes: Nodes;
  readonly #budget = new RetryBudget();
  readonly #breaker = new Breaker();
  #closed = false;

  constructor(options: ConnectionOptions) {
    this.#nodes = new Nodes(options);
  }

  async call<T>(scope: Scope, call: Call<T>): Promise<T> {
    if (this.#closed) throw new UsageError("the client is closed");
    const passage = call.failFast ? this.#breaker.enter(this.#nodes.count) : undefined;
    try {
      return await this.#retry(scope, call, passage);
    } finally {
      passage?.leave();
    }
  }

  async #retry<T>(scope: Scope, call: Call<T>, passage: Passage | undefined): Promise<T> {
    const request = { method: call.method ?? "POST", path: call.path, body: call.body && stringify(call.body) };
    const overload = new OverloadRetries(this.#budget, call.adds, call.failFast);
    const { signal } = scope.deadline;
    let maybeAccepted = false;
    let silences = 0;
    let last: Rejected | string = NO_RESULT;
    for (let attempt = 1; !scope.deadline.passed && !this.#closed; attempt++) {
      const deadline = passage ? passage.admit(scope.deadline) : scope.deadline;
      if (!deadline) {
        last = coordinatorDown(attempt === 1 ? undefined : messageOf(last));
        break;
      }
      const response = await this.#nodes.send(request, scope, silences, deadline);
      if ("failure" in response && signal?.aborted) {
        maybeAccepted ||= response.sent;
        break; // a healthy node may have been holding the request
      }
      passage?.report("status" in response && response.status < 500);
      let delayMs = 0;
      if ("wrongCluster" in response) {
        last = new Rejected("WRONG_CLUSTER", response.wrongCluster);
        break;
      } else if ("failure" in response) {
        maybeAccepted ||= response.sent;
        if (response.silent) silences++;
        if (attempt === 1 || !scope.deadline.passed) last = response.failure;
      } else if (response.status === 200) {
        const body = parseObject(response.body);
        const value = call.accept(body);
        if (value !== undefined) {
          if (call.adds) this.#budget.earn();
          return value;
        }
        maybeAccepted = true;
        last =
          typeof body.state === "string" ? `the last reported state is ${body.state}` : "the response is not the expected one";
      } else {
        const { status } = response;
        const rejected = readRejection(response);
        const reason = rejected?.reason ?? "";
        if (rejected && (FINAL.has(reason) || (call.optional && reason === "UPGRADE_PENDING"))) throw rejected;
        maybeAccepted ||= !rejected || (status >= 500 && !TURNED_AWAY.has(reason));
        last = rejected ?? `status ${status} from something other than a coordinator`;
        const busy = status === 429 || reason === KEY_IN_USE;
        if (!(busy || [408, 425].includes(status) || reason === "STEP_PENDING" || (status >= 500 && reason !== "INTERNAL")))
          break;
        // An election takes less than the second that a node without a leader asks for.
        delayMs = Math.min(1000 * Number(response.headers["retry-after"]) || 0, busy ? Infinity : 250);
        // An attempt that the deadline cuts off would turn this rejection into an unknown outcome.
        if (reason === KEY_IN_USE && scope.deadline.remainingMs < delayMs + PATIENCE_MS) break;
        if (rejected && overload.applies(rejected)) {
          const pacedMs = overload.next(scope.deadline, rejected, retryDelayMs(response) || delayMs, maybeAccepted);
          if (pacedMs === undefined) break;
          delayMs = pacedMs;
        }
      }
      if (!passage?.isProbe) await scope.deadline.sleep(Math.max(delayMs, backoffMs(attempt, MAX_BACKOFF_MS)));
    }
    if (maybeAccepted) await call.onUnanswered?.();
    const why = typeof last === "string" ? last : last.message;
    if (maybeAccepted && call.affects) throw new OutcomeUnknown(call.affects, call.key ? `${why}; ${REPEAT}` : why);
    if (signal?.aborted && (typeof last === "string" || last.reason === "OUTCOME_UNKNOWN")) {
      const mayHaveWaited = call.key && maybeAccepted;
      const detail = mayHaveWaited ? ", possibly while another held its key" : last === NO_RESULT ? "" : `; before that: ${why}`;
      throw new Rejected("CANCELED", `the call was canceled${detail}`, mayHaveWaited ? { hint: REPEAT } : {}, {
        cause: signal.reason,
      });
    }
    throw typeof last === "string" ? new Rejected("UNREACHABLE", last) : last;
  }

  get(scope: Scope, id: string): Promise<Transaction> {
    return this.call(scope, { method: "GET", path: pathOf(id), accept: (body) => asTransaction(body, id) });
  }

  rollback(scope: Scope, id: string): Promise<Transaction> {
    return this.call(scope, { path: `${pathOf(id)}/rollback`, affects: id, accept: (body) => asTransaction(body, id) });
  }

  close(): void {
    this.#closed = true;
    this.#nodes.close();
  }
}

export const pathOf = (id: string): string => `/v1/transactions/${encodeURIComponent(id)}`;

/** Only transactions that have ended are forgotten. */
export const isForgotten = (error: unknown): boolean =>
  error instanceof Rejected && ["NOT_FOUND", "ID_EXPIRED"].includes(error.reason);

/** Returns `body` if it is the transaction `id`, in a state that satisfies `ready`. */
export function asTransaction(body: unknown, id: string, ready?: (t: Transaction) => boolean): Transaction | undefined {
  if (!isObject(body) || body.id !== id || typeof body.state !== "string") return undefined;
  const t = body as unknown as Transaction;
  return !ready || ready(t) ? t : undefined;
}
