import { UsageError } from "./errors.js";

/** Detects a forgotten `await`: a call that is still running, or whose outcome was never looked at. */
export class Calls {
  #running = 0;
  #unobserved = 0;

  /** Returns a promise like `promise` that notices when it is awaited. It never causes an unhandled rejection. */
  track<T>(promise: Promise<T>): Promise<T> {
    this.#running++;
    this.#unobserved++;
    const settled = (): number => this.#running--;
    promise.then(settled, settled);
    let observed = false;
    const observe = (): Promise<T> => {
      if (!observed) this.#unobserved--;
      observed = true;
      return promise;
    };
    return {
      // oxlint-disable-next-line unicorn/no-thenable -- `await` does not call the `then` of a native promise
      then: (onValue, onError) => observe().then(onValue, onError),
      catch: (onError) => observe().catch(onError),
      finally: (onEnd) => observe().finally(onEnd),
      [Symbol.toStringTag]: "Promise",
    };
  }

  get running(): boolean {
    return this.#running > 0;
  }

  /** Throws unless every call has ended and was awaited. `what` is the name of one call. */
  assertAwaited(what: string): void {
    if (this.#running > 0 || this.#unobserved > 0) throw forgottenAwait(what);
  }
}

export function forgottenAwait(what: string): UsageError {
  return new UsageError(`the function returned without awaiting a ${what}, so its work is rolled back: add the missing await`);
}
