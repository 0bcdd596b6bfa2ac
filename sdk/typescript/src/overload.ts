// Bounds the retries of requests that are rejected with OVERLOADED. The rule is in docs/reference/errors.md.
import type { Deadline } from "./deadline.js";
import type { Rejected } from "./errors.js";

const MAX_TOKENS = 100;
const TOKENS_PER_SECOND = 2;
const TOKENS_PER_ACCEPTED = 0.1;
const MIN_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 5000;
/** The total backoff after which a step is given up, because its transaction holds locks. */
const MAX_STEP_BACKOFF_MS = 2000;
/** The least time that a retry needs. One that the deadline cuts off has an unknown outcome. */
const MARGIN_MS = 100;

/** The work that a request adds. Only requests that add some are given up under overload. */
export type NewWork = "transaction" | "step";

/**
 * A token bucket for each overloaded service. The empty name stands for the coordinator. All buckets fill at the
 * same rate, so each is stored as the total income at which it is full again.
 */
export class RetryBudget {
  readonly #fullAt = new Map<string, number>();
  #accepted = 0;

  /** Records that the coordinator has accepted new work. */
  earn(): void {
    this.#accepted++;
  }

  /** Takes a token for one retry, and returns whether there was one. */
  spend(service: string): boolean {
    const income = (performance.now() / 1000) * TOKENS_PER_SECOND + this.#accepted * TOKENS_PER_ACCEPTED;
    const fullAt = Math.max(this.#fullAt.get(service) ?? 0, income) + 1;
    if (fullAt > income + MAX_TOKENS) return false;
    for (const [name, at] of this.#fullAt) {
      if (at <= income) this.#fullAt.delete(name);
    }
    this.#fullAt.set(service, fullAt);
    return true;
  }
}

/** Paces the retries of one request. */
export class OverloadRetries {
  readonly #budget: RetryBudget;
  readonly #work: NewWork | undefined;
  readonly #failsFast: boolean;
  #backoffMs = 0;
  #waitedMs = 0;

  constructor(budget: RetryBudget, work: NewWork | undefined, failsFast = false) {
    this.#budget = budget;
    this.#work = work;
    this.#failsFast = failsFast;
  }

  /**
   * Returns the delay before the next attempt, or undefined to give up. A request that may have been accepted is not
   * given up, because only a retry can reveal its outcome. That does not apply to a local commit that fails fast, which
   * cannot commit without its mark. The response requests a delay in its header, and more precisely in its body.
   */
  next(deadline: Deadline, rejected: Rejected, headerMs: number, bodyMs: number, maybeAccepted: boolean): number | undefined {
    // A step that is rejected without a service is exempt: it may only be waiting for its transaction's other steps.
    const isLimited = this.#failsFast || this.#work === "transaction" || (this.#work === "step" && rejected.details.service);
    if (rejected.reason !== "OVERLOADED" || !isLimited) return headerMs;
    this.#backoffMs = Math.max(bodyMs || headerMs, MIN_BACKOFF_MS, Math.min(2 * this.#backoffMs, MAX_BACKOFF_MS));
    const delayMs = this.#backoffMs * (1 + Math.random() / 2);
    if (maybeAccepted && !this.#failsFast) return delayMs;
    if (this.#failsFast && (rejected.details.cause === "service_down" || this.#waitedMs + delayMs > MAX_STEP_BACKOFF_MS))
      return undefined;
    const tooLate = deadline.remainingMs < delayMs + MARGIN_MS;
    const heldTooLong = this.#work === "step" && this.#waitedMs >= MAX_STEP_BACKOFF_MS;
    if (tooLate || heldTooLong || !this.#budget.spend(rejected.details.service ?? "")) return undefined;
    this.#waitedMs += delayMs;
    return delayMs;
  }
}
