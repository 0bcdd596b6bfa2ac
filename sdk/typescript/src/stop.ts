import { setMaxListeners } from "node:events";
import { isObject } from "./json.js";

/** Stops the work of a transaction that can no longer commit, because its rollback waits for that work. */
export class Stop {
  readonly #controller = new AbortController();
  #interrupt: ((reason: unknown) => void) | undefined;
  #timer: NodeJS.Timeout | undefined;

  /** Every call that the function makes may listen to it. */
  get signal(): AbortSignal {
    setMaxListeners(Infinity, this.#controller.signal);
    return this.#controller.signal;
  }

  /** Aborts the signal now, and interrupts the own branch after `graceMs`. Only the first request counts. */
  request(reason: unknown, graceMs = 0): void {
    if (this.#controller.signal.aborted) return;
    this.#controller.abort(reason);
    if (this.#interrupt) this.#timer = setTimeout(this.#interrupt, graceMs, reason);
  }

  check(): void {
    this.#controller.signal.throwIfAborted();
  }

  /** Calls `work`, during which a stop calls `interrupt`. */
  async during<T>(interrupt: (reason: unknown) => void, work: () => Promise<T>): Promise<T> {
    this.check();
    this.#interrupt = interrupt;
    try {
      return await work();
    } finally {
      this.#interrupt = undefined;
      clearTimeout(this.#timer);
    }
  }

  /** Whether `error` is how Node or axios reports the stop. */
  caused(error: unknown): boolean {
    return this.signal.aborted && isObject(error) && (error.name === "AbortError" || error.code === "ERR_CANCELED");
  }
}
