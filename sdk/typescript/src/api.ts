import { Breaker, coordinatorDown, type Permit } from "./breaker.js";
import { backoffMs } from "./deadline.js";
import { messageOf, OutcomeUnknown, Rejected, UsageError } from "./errors.js";
import { isObject, stringify } from "./json.js";
import { Nodes, PATIENCE_MS, type Scope, type WrongCluster } from "./nodes.js";
import { guardOmitted } from "./omitted.js";
import { type NewWork, OverloadRetries, RetryBudget } from "./overload.js";
import type { ConnectionOptions } from "./settings.js";
import { parseObject, readRejection, retryDelayMs } from "./status.js";
import { parseDuration, type Transaction } from "./transaction.js";
import type { Failure, HttpResponse } from "./transport.js";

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
const UNACCEPTED = new Set(["OVERLOADED", "NOT_READY", "NOT_LEADER", "UPGRADE_PENDING", "HISTORY_INCOMPLETE", "CLUSTER_HELD"]);
/**
 * Rejections by a node that cannot look the transaction up. A proxy that has lost one node's response may repeat the request
 * at such a node, so the first copy may have been accepted.
 */
const UNINFORMED = new Set(["NOT_READY", "NOT_LEADER"]);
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
  /** Called before the call fails, if an attempt may have been accepted. */
  onUnanswered?(): Promise<unknown>;
  /** Returns the call's value from the body of a 200, or undefined to repeat the request. */
  accept(body: Record<string, unknown>): T | undefined;
}

/** The table of kinds and next steps is in docs/reference/conformance.md. `delayMs` is the least time before a retry. */
type Kind = "unsent" | "busy" | "unconfirmed" | "broken" | "rejected" | "final";
type Result<T> = { kind: "success"; value: T } | { kind: Kind; error: Rejected | string; delayMs?: number };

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
    const permit = call.failFast ? this.#breaker.enter(this.#nodes.count) : undefined;
    try {
      return await this.#retry(scope, call, permit);
    } finally {
      permit?.leave();
    }
  }

  async #retry<T>(scope: Scope, call: Call<T>, permit: Permit | undefined): Promise<T> {
    const request = { method: call.method ?? "POST", path: call.path, body: call.body && stringify(call.body) };
    const overload = new OverloadRetries(this.#budget, call.adds, call.failFast);
    const { signal } = scope.deadline;
    let maybeAccepted = false;
    let maybeRepeated = false; // unlike maybeAccepted, this does not lift the limits on retries
    let silences = 0;
    let last: Rejected | string = NO_RESULT;
    for (let attempt = 1; !scope.deadline.passed && !this.#closed; attempt++) {
      const deadline = permit ? permit.admit(scope.deadline) : scope.deadline;
      if (!deadline) {
        last = coordinatorDown(attempt === 1 ? undefined : messageOf(last));
        break;
      }
      const response = await this.#nodes.send(request, scope, silences, deadline);
      const failure = "failure" in response ? response : undefined;
      const canceled = failure && signal?.aborted; // a healthy node may have been holding the request
      if (!canceled) permit?.report("status" in response && response.status < 500);
      if (failure?.silent) silences++;
      const result = classify(response, call, scope);
      maybeAccepted ||= result.kind === "unconfirmed" || result.kind === "broken";
      if (result.kind === "success") {
        if (call.adds) this.#budget.earn();
        return result.value;
      }
      if (result.kind === "final") throw result.error;
      maybeRepeated ||= result.error instanceof Rejected && UNINFORMED.has(result.error.reason);
      if (canceled) break;
      if (!failure || attempt === 1 || !scope.deadline.passed) last = result.error;
      let delayMs: number | undefined = result.delayMs ?? 0;
      if (result.kind === "busy" && last instanceof Rejected && "status" in response) {
        // An attempt that the deadline cuts off would turn this rejection into an unknown outcome.
        if (last.reason === KEY_IN_USE && scope.deadline.remainingMs < delayMs + PATIENCE_MS) break;
        delayMs = overload.next(scope.deadline, last, delayMs, retryDelayMs(response), maybeAccepted);
      }
      if (result.kind === "rejected" || result.kind === "broken" || delayMs === undefined) break;
      if (!permit?.isProbe) await scope.deadline.sleep(Math.max(delayMs, backoffMs(attempt, MAX_BACKOFF_MS)));
    }
    maybeAccepted ||= maybeRepeated && call.affects !== undefined;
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

function classify<T>(response: HttpResponse | Failure | WrongCluster, call: Call<T>, scope: Scope): Result<T> {
  if ("wrongCluster" in response) return { kind: "rejected", error: new Rejected("WRONG_CLUSTER", response.wrongCluster) };
  if ("failure" in response) return { kind: response.sent ? "unconfirmed" : "unsent", error: response.failure };
  if (response.status === 200) {
    const body = parseObject(response.body);
    followTimeout(scope, body);
    const value = call.accept(body);
    if (value !== undefined) return { kind: "success", value };
    if (typeof body.state === "string") return { kind: "unconfirmed", error: `the last reported state is ${body.state}` };
    return { kind: "unconfirmed", error: "the response is not the expected one" };
  }
  const rejected = readRejection(response);
  const kind = kindOf(response.status, rejected?.reason);
  const error = rejected ?? `status ${response.status} from something other than a coordinator`;
  // An election takes less than the second that a node without a leader asks for.
  const longestMs = response.status === 429 || rejected?.reason === KEY_IN_USE ? Infinity : 250;
  return { kind, error, delayMs: Math.min(1000 * Number(response.headers["retry-after"]) || 0, longestMs) };
}

/** The coordinator adds the timeouts of a submission's actions to its default timeout, so only a response can show that. */
function followTimeout(scope: Scope, { timeout }: Record<string, unknown>): void {
  if (scope.assumedTimeoutMs === undefined || typeof timeout !== "string") return;
  const moreMs = parseDuration(timeout) - scope.assumedTimeoutMs;
  if (moreMs <= 0) return;
  scope.deadline.extend(moreMs);
  scope.assumedTimeoutMs += moreMs;
}

function kindOf(status: number, reason: string | undefined): Kind {
  const waits = [408, 425, 429].includes(status) || reason === "STEP_PENDING" || reason === KEY_IN_USE;
  const temporary = waits || (status >= 500 && reason !== "INTERNAL");
  if (reason === undefined || (status >= 500 && !UNACCEPTED.has(reason))) return temporary ? "unconfirmed" : "broken";
  return temporary ? "busy" : FINAL.has(reason) ? "final" : "rejected";
}

export const pathOf = (id: string): string => `/v1/transactions/${encodeURIComponent(id)}`;

/** Only transactions that have ended are forgotten. */
export const isForgotten = (error: unknown): boolean =>
  error instanceof Rejected && ["NOT_FOUND", "ID_EXPIRED"].includes(error.reason);

/** Returns `body` if it is the transaction `id`, in a state that satisfies `ready`. */
export function asTransaction(body: unknown, id: string, ready?: (t: Transaction) => boolean): Transaction | undefined {
  if (!isObject(body) || body.id !== id || typeof body.state !== "string") return undefined;
  const t = guardOmitted(body as unknown as Transaction);
  return !ready || ready(t) ? t : undefined;
}
