// Bounds the calls of `reserveFirst` that have submitted and lack a connection. Without a bound, a burst would reserve more
// than the pool can store, and every call would wait for a connection until its idle timeout.
import type { Deadline } from "./deadline.js";

/** How often a submission without a response is tested for being stuck. */
const INTERVAL_MS = 250;
/** After this share of its deadline, a call is late: its submission would often run its actions only to undo them. */
export const TIMELY_SHARE = 3 / 4;

/** The slots of one client for one deciding service. */
export class Slots {
  readonly limit: number;
  /** The oldest caller is first. Callers wait only while no slot is free. */
  readonly #waiting: (() => void)[] = [];
  /** The callers that have left `#waiting` for lack of time. They get only the slots that no other caller needs, newest first. */
  readonly #late: (() => void)[] = [];
  readonly submissions = new Submissions();
  /** The limit that applies now. A slow pool lowers it. */
  #current: number;
  #taken = 0;
  /** How many calls have got a connection. */
  #served = 0;
  #isOldestNext = true;

  constructor(limit: number) {
    this.limit = this.#current = limit;
  }

  /** Waits for a slot, and returns undefined if the deadline passes first. */
  take(deadline: Deadline): Promise<Slot | undefined> {
    return new Promise((resolve) => {
      const admit = (): void => {
        this.#taken++;
        resolve(new Slot(this));
      };
      if (this.#taken < this.#current) return admit();
      const waiter = (): void => {
        cancel();
        admit();
      };
      let cancel: () => void;
      const waitIn = (queue: (() => void)[], until: Deadline, next: () => void): void => {
        cancel = until.watch(Infinity, () => {
          cancel();
          queue.splice(queue.indexOf(waiter), 1);
          next();
        });
        queue.push(waiter);
      };
      const giveUp = (): void => resolve(undefined);
      waitIn(this.#waiting, deadline.share(TIMELY_SHARE), () =>
        deadline.passed ? giveUp() : waitIn(this.#late, deadline, giveUp),
      );
    });
  }

  /** Alternates, so that no caller starves, and a new call does not queue behind a backlog that is bound for a hung service. */
  count(change: number, toNewest = false): void {
    this.#taken += change;
    if (toNewest) this.#isOldestNext = false;
    while (this.#taken < this.#current && this.#waiting.length + this.#late.length > 0) {
      const admit = (this.#isOldestNext ? this.#waiting.shift() : this.#waiting.pop()) ?? this.#late.pop()!;
      this.#isOldestNext = !this.#isOldestNext;
      admit();
    }
  }

  /**
   * Starts to measure a wait for a connection, and returns the function to call when the connection arrives. After a long wait,
   * the limit becomes the number of calls that the pool serves within the target. A short wait raises the limit by one again.
   */
  measurePool(): (allowedMs: number) => void {
    const since = performance.now();
    const servedBefore = this.#served;
    return (allowedMs) => {
      const served = ++this.#served - servedBefore;
      const waitedMs = performance.now() - since;
      // The limit can double before a longer wait shows, and calls expire at three quarters.
      const targetMs = Math.max(allowedMs / 4, 0);
      const fitting = waitedMs > targetMs ? Math.floor((served * targetMs) / waitedMs) : this.#current + 1;
      this.#current = Math.min(Math.max(fitting, 1), this.limit);
    };
  }
}

/** One call's share of the limit. It is held from the start. */
export class Slot {
  readonly #slots: Slots;
  #isHeld = true;
  #endMeasurement: ((allowedMs: number) => void) | undefined;

  constructor(slots: Slots) {
    this.#slots = slots;
  }

  /**
   * Frees the slot if the submission is stuck, so that a hung service or a hot key does not hold up other calls. With its
   * mark the call counts again, even above the limit, so that new calls wait while the pool is behind.
   */
  async awaitMark<T>(response: Promise<T>): Promise<T> {
    // The newest caller probes, because it is the least likely to belong to the backlog.
    const value = await this.#slots.submissions.watch(response, (probes) => this.free(probes));
    if (!this.#isHeld) this.#slots.count(1);
    this.#isHeld = true;
    this.#endMeasurement = this.#slots.measurePool();
    return value;
  }

  /** Frees the slot of a call that has got its connection, and had `allowedMs` from its mark to commit. */
  connected(allowedMs: number): void {
    if (this.#isHeld) this.#endMeasurement?.(allowedMs);
    this.free();
  }

  /** May be called more than once. */
  free(toNewest = false): void {
    if (!this.#isHeld) return;
    this.#isHeld = false;
    this.#slots.count(-1, toNewest);
  }
}

/**
 * Finds the submissions that are stuck. Their age alone does not show that: if the coordinator or this process is slow for all
 * calls, further submissions would only lengthen the queue.
 */
class Submissions {
  /** The numbers of the latest submission, and of the latest that has got its mark. */
  #submitted = 0;
  #lastMarked = 0;
  /** When a submission was last found stuck. */
  #stuckAt = -Infinity;
  /** The shortest recent wait for a mark. A longer wait replaces it only after an interval, so that every submission sees it. */
  #quickest = { ms: 0, at: -Infinity };

  /** Calls `onStuck` at most once, and only before the response. */
  async watch<T>(response: Promise<T>, onStuck: (probes: boolean) => void): Promise<T> {
    const sentAt = performance.now();
    const number = ++this.#submitted;
    const check = (wasTested: boolean, wasOvertaken: boolean): void => {
      const now = performance.now();
      const isOvertaken = number < this.#lastMarked && now - sentAt >= 2 * this.#quickest.ms;
      const probes = now - this.#stuckAt >= INTERVAL_MS; // lets one more call find out whether others would be quick
      // When a stalled service recovers, its backlog is overtaken for a moment, but is about to succeed.
      if (probes || wasOvertaken || (isOvertaken && !wasTested)) {
        this.#stuckAt = now;
        onStuck(probes);
      } else timer = setTimeout(() => check(true, isOvertaken), INTERVAL_MS);
    };
    let timer = setTimeout(() => check(false, false), INTERVAL_MS);
    try {
      const value = await response;
      const now = performance.now();
      if (now - sentAt < this.#quickest.ms || now - this.#quickest.at > INTERVAL_MS)
        this.#quickest = { ms: now - sentAt, at: now };
      this.#lastMarked = Math.max(this.#lastMarked, number);
      return value;
    } finally {
      clearTimeout(timer);
    }
  }
}
