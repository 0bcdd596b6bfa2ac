import { Deadline, ignore } from "./deadline.js";

interface RunningCall {
  answer: Promise<unknown>;
  delivered(): Promise<unknown>;
  /** When the coordinator stops waiting. */
  deadline: Deadline;
}

/** The external calls in progress. A response that a shutdown cuts off would leave a charge in doubt. */
export class RunningCalls {
  readonly #calls = new Set<RunningCall>();
  #isDraining = false;

  /** Whether new calls must go to another instance. */
  get isDraining(): boolean {
    return this.#isDraining;
  }

  /** Adds a call until its answer is ready. */
  add(answer: Promise<unknown>, delivered: () => Promise<unknown>, timeoutMs: number): void {
    const call = { answer, delivered, deadline: new Deadline(timeoutMs) };
    const remove = (): boolean => this.#calls.delete(call);
    this.#calls.add(call);
    answer.then(remove, remove);
  }

  /** Waits until each call's response is delivered, or the call has timed out. */
  async drain(): Promise<void> {
    this.#isDraining = true;
    await Promise.all(
      [...this.#calls].map(({ answer, delivered, deadline }) => deadline.race(answer.then(delivered).catch(ignore))),
    );
  }
}
