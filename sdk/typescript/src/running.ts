import { Deadline, ignore } from "./deadline.js";

/** The external calls in progress. A response that a shutdown cuts off would leave a charge in doubt. */
export class RunningCalls {
  readonly #calls = new Map<Promise<unknown>, Deadline>();
  #isDraining = false;

  /** Whether new calls must go to another instance. */
  get isDraining(): boolean {
    return this.#isDraining;
  }

  /** Adds a call, for which the coordinator waits at most `timeoutMs`. */
  add(delivered: Promise<unknown>, timeoutMs: number): void {
    const ended: Promise<unknown> = delivered.catch(ignore).then(() => this.#calls.delete(ended));
    this.#calls.set(ended, new Deadline(timeoutMs));
  }

  /** Waits until each call has ended or timed out. */
  async drain(): Promise<void> {
    this.#isDraining = true;
    await Promise.all([...this.#calls].map(([ended, deadline]) => deadline.race(ended)));
  }
}
