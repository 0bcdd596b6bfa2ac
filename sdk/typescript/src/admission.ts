import type { Deadline } from "./deadline.js";

/** Counts the connections that the SDK holds in one pool, and queues work that would take the spare ones. */
export class Admission {
  readonly #size: number;
  readonly #waiting = new Set<{ limit: number; admit(): void }>();
  #held = 0;

  constructor(size: number) {
    this.#size = size;
  }

  enter(spare: number, deadline: Deadline): boolean | Promise<boolean> {
    const limit = Math.max(this.#size - spare, 1);
    if (this.#held < limit) {
      this.#held++;
      return true;
    }
    return new Promise((resolve) => {
      const end = (admitted: boolean): void => {
        cancel();
        this.#waiting.delete(waiter);
        resolve(admitted);
      };
      const waiter = { limit, admit: () => end(true) };
      const cancel = deadline.watch(Infinity, () => end(false));
      this.#waiting.add(waiter);
    });
  }

  leave(): void {
    for (const waiter of this.#waiting) {
      if (this.#held <= waiter.limit) return waiter.admit(); // it takes over the place
    }
    this.#held--;
  }
}
