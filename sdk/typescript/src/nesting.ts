import { AsyncLocalStorage } from "node:async_hooks";
import { UsageError } from "./errors.js";

const enclosing = new AsyncLocalStorage<{ id: string; open: boolean }>();

/** Calls the user's code as part of the transaction `id`. */
export async function inside<T>(id: string, work: () => T | PromiseLike<T>): Promise<T> {
  const transaction = { id, open: true };
  try {
    return await enclosing.run(transaction, work);
  } finally {
    transaction.open = false; // timers and promises that the code has started keep the store
  }
}

export function assertOutside(advice = "pass tx or db instead"): void {
  const outer = enclosing.getStore();
  if (outer?.open)
    throw new UsageError(
      `a transaction cannot begin inside transaction ${outer.id}, because it would commit by itself: ${advice}`,
    );
}
