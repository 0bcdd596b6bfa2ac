// A plain transaction meets deferred constraints and late conflicts at its COMMIT. Under Assent, one of the SDK's own
// statements meets them first. The application's retry loop must still recognize the error.
import { causes } from "./database.js";

/** The SQLSTATE classes of violated constraints, and of serialization failures and deadlocks. */
const FAILS_COMMIT = /^(23|40)\w{3}$/;

interface DriverAdapterError {
  cause?: { kind?: string; originalCode?: string; state?: string };
}

/** Returns the error of Prisma's driver adapter, which a raw query wraps and a COMMIT does not. */
export const driverAdapterError = (error: unknown): DriverAdapterError | undefined =>
  (error as { meta?: { driverAdapterError?: DriverAdapterError } } | undefined)?.meta?.driverAdapterError;

function failsCommit(error: unknown): boolean {
  return [...causes(error)].some((cause) => {
    const { kind, originalCode, state } = driverAdapterError(cause)?.cause ?? {};
    if (kind === "TransactionWriteConflict") return true; // on MySQL, Prisma drops the SQLSTATE of a deadlock
    return [cause.code, cause.sqlState, originalCode, state].some((code) => FAILS_COMMIT.test(String(code)));
  });
}

/**
 * Returns a violation or conflict in the form of the library's failed COMMIT, and any other error unchanged. The result also
 * has the members of `error` that it would lack, such as `code`, so that code which reads those works too.
 */
export async function asCommitError(error: unknown, library: { commitError?(error: unknown): unknown }): Promise<unknown> {
  if (!library.commitError || !failsCommit(error)) return error;
  const converted = await library.commitError(error);
  if (typeof converted !== "object" || converted === null) return error;
  for (const [name, value] of Object.entries(error as object)) {
    // Not enumerable, because Prisma's `meta` refers to the result.
    if (!(name in converted)) Object.defineProperty(converted, name, { value, configurable: true, writable: true });
  }
  return converted;
}
