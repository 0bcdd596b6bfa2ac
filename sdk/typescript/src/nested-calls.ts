// Ends nested transactions from the inside out. Prisma only counts its savepoints, so it would apply an outer rollback to
// the innermost one, and then commit the outer work in place of that one's release.
import { ignore } from "./deadline.js";
import { UsageError } from "./errors.js";
import type { Nested } from "./nested.js";

class Call {
  end: () => void = ignore;
  readonly ended = new Promise<void>((resolve) => (this.end = resolve));
  #error: UsageError | undefined;
  #interrupt: (error: UsageError) => void = ignore;

  /** Stops waiting for `work` when the call is canceled, since that work may never end. */
  unlessCanceled(work: () => unknown): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (this.#error) throw this.#error;
      this.#interrupt = reject;
      Promise.resolve(work()).then(resolve, reject);
    });
  }

  cancel(): void {
    this.#error = new UsageError("the nested transaction is rolled back, because the one around it has failed");
    this.#interrupt(this.#error);
  }
}

export class NestedCalls {
  readonly #open = new Map<Nested, Call>();
  #hasFailed = false;

  /** Registers a call. One that comes after the failure of the transaction around it must not begin. */
  add(nested: Nested): Call {
    const call = new Call();
    if (this.#hasFailed || nested.undoneBy) call.cancel();
    this.#open.set(nested, call);
    void call.ended.then(() => this.#open.delete(nested));
    return call;
  }

  /** Returns once nothing is open inside a failed transaction. `undefined` stands for the outermost one. */
  async cancelInside(failed: Nested | undefined): Promise<void> {
    this.#hasFailed ||= !failed;
    const inner = [...this.#open].filter(([nested]) => nested !== failed && nested.isInside(failed)).map(([, call]) => call);
    for (const call of inner) call.cancel();
    await Promise.all(inner.map(({ ended }) => ended));
  }
}
