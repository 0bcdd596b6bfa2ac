// Remembers that the coordinator is down, so that local commits need not hold their connections while they find out.
import { Deadline } from "./deadline.js";
import { Rejected } from "./errors.js";

/** Longer than a failover or a quick restart. */
const OUTAGE_MS = 5000;
const PROBE_MS = 3000;
const PROBE_INTERVAL_MS = 1000;

/** The attempts of one call. */
export interface Permit {
  /** Whether the next attempt must follow without a backoff. */
  readonly isProbe: boolean;
  /** Returns the deadline of the next attempt, or undefined to give up. */
  admit(deadline: Deadline): Deadline | undefined;
  /** Reports an attempt's end, unless its caller has canceled it. Any status below 500 is a sign of life. */
  report(isAlive: boolean): void;
  leave(): void;
}

export class Breaker {
  /** When the earliest failed attempt began that no sign of life has followed. */
  #silentSince: number | undefined;
  #failedAt = -Infinity;
  #respondedAt = -Infinity;
  #isDown = false;
  #isProbing = false;
  #nextProbeAt = 0;

  /** Starts a call. During an outage, one call at a time is the probe, and tries each of the `nodes` once. */
  enter(nodes: number): Permit {
    let isProbe = this.#isDown && !this.#isProbing && performance.now() >= this.#nextProbeAt;
    let attemptsLeft = nodes;
    let began = 0;
    const probeDeadline = new Deadline(PROBE_MS);
    this.#isProbing ||= isProbe;
    const leave = (): void => {
      if (!isProbe) return;
      isProbe = this.#isProbing = false;
      this.#nextProbeAt = performance.now() + PROBE_INTERVAL_MS;
    };
    return {
      get isProbe() {
        return isProbe;
      },
      admit: (deadline) => {
        began = performance.now();
        if (!this.#isDown) leave();
        const ms = !isProbe ? this.#patienceMs() : attemptsLeft-- > 0 ? probeDeadline.remainingMs : 0;
        return ms > 0 ? new Deadline(Math.min(ms, deadline.remainingMs), deadline.signal) : undefined;
      },
      report: (isAlive) => {
        if (!isAlive) {
          this.#failedAt = performance.now();
          this.#silentSince ??= Math.max(began, this.#respondedAt);
          return;
        }
        this.#respondedAt = performance.now();
        this.#silentSince = undefined;
        this.#isDown = false;
        leave();
      },
      leave,
    };
  }

  /** Returns how much longer the coordinator may stay silent. Short calls add up, unless a long pause separates them. */
  #patienceMs(): number {
    if (this.#isDown) return 0;
    const now = performance.now();
    if (now - this.#failedAt > OUTAGE_MS) this.#silentSince = undefined;
    const ms = (this.#silentSince ?? now) + OUTAGE_MS - now;
    this.#isDown = ms <= 0;
    return ms;
  }
}

export function coordinatorDown(lastFailure: string | undefined): Rejected {
  return new Rejected("NOT_READY", `the coordinator has not responded for 5 s${lastFailure ? `: ${lastFailure}` : ""}`, {
    cause: "coordinator_down",
    hint: "retry later; this call has committed nothing",
  });
}
