import { setTimeout as sleep } from "node:timers/promises";

export const LONGEST_TIMER_MS = 2 ** 31 - 1;

/** A time limit, and the caller's signal. */
export class Deadline {
  readonly signal: AbortSignal | undefined;
  readonly #began = performance.now();
  #at: number;

  constructor(ms: number, signal?: AbortSignal) {
    this.#at = this.#began + ms;
    this.signal = signal;
  }

  get remainingMs(): number {
    return this.signal?.aborted ? 0 : Math.max(this.#at - performance.now(), 0);
  }

  get passed(): boolean {
    return this.remainingMs === 0;
  }

  /** Postpones the deadline. It does not affect a wait that has begun, or an earlier `share`. */
  extend(ms: number): void {
    this.#at += ms;
  }

  /** Returns the deadline that passes after a fraction of this one's whole time. */
  share(fraction: number): Deadline {
    return new Deadline(this.#began + (this.#at - this.#began) * fraction - performance.now(), this.signal);
  }

  /** Waits for `ms`, or until the deadline passes. */
  async sleep(ms: number): Promise<void> {
    await sleep(Math.min(ms, Math.ceil(this.remainingMs)), undefined, { signal: this.signal }).catch(ignore);
  }

  /** Calls `expire` after `ms`, or when the deadline passes. It returns a function that cancels the call. */
  watch(ms: number, expire: () => void): () => void {
    const timer = setTimeout(expire, Math.min(ms, Math.ceil(this.remainingMs), LONGEST_TIMER_MS));
    this.signal?.addEventListener("abort", expire);
    return () => {
      clearTimeout(timer);
      this.signal?.removeEventListener("abort", expire);
    };
  }

  /** Returns the value of `promise`, or undefined if the deadline passes first. */
  race<T>(promise: Promise<T>): Promise<T | undefined> {
    return new Promise((resolve, reject) => {
      const cancel = this.watch(Infinity, () => resolve(undefined));
      promise.then(resolve, reject).finally(cancel);
    });
  }
}

/** The delay before a retry: exponential, with jitter. */
export function backoffMs(attempt: number, maxMs: number): number {
  return Math.min(5 * 2 ** attempt, maxMs) * (0.5 + Math.random() / 2);
}

export function ignore(): undefined {
  return undefined;
}
