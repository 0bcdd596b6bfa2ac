// Bounds the calls of `reserveFirst` that have submitted and lack a connection. Without a bound, a burst would reserve more
// than the pool can store, and every call would wait for a connection until its idle timeout.
import type { Deadline } from "./deadline.js";

/** How often a submission without a response is tested for being stuck. */
const INTERVAL_MS = 250;
/** By default, the calls in flight can then exceed the 1,000 waiters beyond which the coordinator rejects calls for a hot key. */
const STUCK_PER_SLOT = 3;

/** The slots of one client for one deciding service. */
export class Slots {
  readonly limit: number;
  /** The oldest caller is first. Callers wait only while no slot is free. */
  readonly #waiting: (() => void)[] = [];
  readonly #submissions: Submissions;
  #taken = 0;
  #isOldestNext = true;

  constructor(limit: number) {
    this.limit = limit;
    this.#submissions = new Submissions(limit);
  }

  /** Waits for a slot, and returns undefined if the deadline passes first. */
  take(deadline: Deadline): Promise<Slot | undefined> {
    return new Promise((resolve) => {
      const admit = (): void => resolve(new Slot((change) => this.#count(change), this.#submissions));
      if (this.#taken < this.limit) return admit();
      const waiter = (): void => {
        cancel();
        admit();
      };
      const cancel = deadline.watch(Infinity, () => {
        cancel();
        this.#waiting.splice(this.#waiting.indexOf(waiter), 1);
        resolve(undefined);
      });
      this.#waiting.push(waiter);
    });
  }

  /** Alternates, so that no caller starves, and a new call does not queue behind a backlog that is bound for a hung service. */
  #count(change: number): void {
    this.#taken += change;
    if (this.#taken >= this.limit || this.#waiting.length === 0) return;
    const admit = this.#isOldestNext ? this.#waiting.shift()! : this.#waiting.pop()!;
    this.#isOldestNext = !this.#isOldestNext;
    admit();
  }
}

export class Slot {
  readonly #count: (change: number) => void;
  readonly #submissions: Submissions;
  #isHeld = false;

  constructor(count: (change: number) => void, submissions: Submissions) {
    this.#count = count;
    this.#submissions = submissions;
    this.#hold();
  }

  /**
   * Frees the slot if the submission is stuck, so that a hung service or a hot key does not hold up other calls. With its
   * mark the call counts again, even above the limit, so that new calls wait while the pool is behind.
   */
  async awaitMark<T>(response: Promise<T>): Promise<T> {
    const value = await this.#submissions.watch(response, () => this.free());
    this.#hold();
    return value;
  }

  /** May be called more than once. */
  free(): void {
    if (!this.#isHeld) return;
    this.#isHeld = false;
    this.#count(-1);
  }

  #hold(): void {
    if (this.#isHeld) return;
    this.#isHeld = true;
    this.#count(1);
  }
}

/**
 * Finds the submissions that are stuck. Their age alone does not show that: if the coordinator or this process is slow for all
 * calls, further submissions would only lengthen the queue.
 */
class Submissions {
  readonly #maxStuckInSilence: number;
  /** How many are stuck, and when the latest was found. */
  #stuck = 0;
  #stuckAt = -Infinity;
  /** The shortest recent wait for a mark. A longer wait replaces it only after an interval, so that every submission sees it. */
  #quickest = { ms: 0, at: -Infinity };

  constructor(limit: number) {
    this.#maxStuckInSilence = STUCK_PER_SLOT * limit;
  }

  /** Calls `onStuck` at most once, and only before the response. */
  async watch<T>(response: Promise<T>, onStuck: () => void): Promise<T> {
    const sentAt = performance.now();
    let isStuck = false;
    const check = (): void => {
      isStuck = this.#isStuck(sentAt);
      if (!isStuck) {
        timer = setTimeout(check, INTERVAL_MS);
        return;
      }
      this.#stuck++;
      this.#stuckAt = performance.now();
      onStuck();
    };
    let timer = setTimeout(check, INTERVAL_MS);
    try {
      const value = await response;
      const now = performance.now();
      if (now - sentAt < this.#quickest.ms || now - this.#quickest.at > INTERVAL_MS)
        this.#quickest = { ms: now - sentAt, at: now };
      return value;
    } finally {
      clearTimeout(timer);
      if (isStuck) this.#stuck--;
    }
  }

  #isStuck(sentAt: number): boolean {
    const now = performance.now();
    if (now - this.#stuckAt >= INTERVAL_MS) return true; // lets one more call find out whether others would be quick
    if (now - sentAt < 2 * this.#quickest.ms) return false; // all calls are about this slow
    if (now - this.#quickest.at < 2 * INTERVAL_MS) return true; // a much quicker call has just overtaken this one
    return this.#stuck < this.#maxStuckInSilence; // no marks arrive, so one service may hang, or the coordinator may be swamped
  }
}
