// Makes omitted results throw when they are read. The getters are not enumerable, so a program that only logs, compares,
// copies or serializes a transaction never calls them. A copy keeps the flag `results_omitted`, but not the getters.
import { ResultsOmittedError } from "./errors.js";
import { isCommitted, type Transaction } from "./transaction.js";

/** Adds the getters to a transaction from a response, or to a copy of one, and returns that transaction. */
export function guardOmitted(t: Transaction): Transaction {
  const errorAt = (service?: string) => (): Error => new ResultsOmittedError(t.id, service, isCommitted(t));
  if (t.results_omitted) {
    guard(t, "branches", errorAt());
    return t;
  }
  for (const branch of t.branches ?? []) {
    // The coordinator also sets the flag if it has left out only payloads.
    if (!branch.results_omitted || "result" in branch || "results" in branch) continue;
    guard(branch, "result", errorAt(branch.service));
    guard(branch, "results", errorAt(branch.service));
  }
  return t;
}

function guard(target: object, name: string, error: () => Error): void {
  Object.defineProperty(target, name, {
    configurable: true,
    enumerable: false,
    get() {
      throw error();
    },
    // A program may overwrite results that it does not read, for example before it logs the transaction.
    set(value: unknown) {
      Object.defineProperty(this, name, { value, configurable: true, enumerable: true, writable: true });
    },
  });
}
