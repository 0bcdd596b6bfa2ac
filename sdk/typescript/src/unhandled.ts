// A function may start a query in a helper, and await it later. If the SDK cancels that query meanwhile, the helper's
// promise has no handler yet, and Node would end the process. The SDK cannot reach that promise, so it recognizes the error.
import { causes } from "./database.js";

const EXCUSED_MS = 10_000;
const excused = new Set<unknown>();

/** Keeps `error` from ending the process as an unhandled rejection, while it passes through the application's promises. */
export function excuse(error: Error): void {
  excused.add(error);
  process.off("unhandledRejection", onUnhandled).on("unhandledRejection", onUnhandled);
  setTimeout(() => {
    excused.delete(error);
    if (excused.size === 0) process.off("unhandledRejection", onUnhandled);
  }, EXCUSED_MS).unref();
}

function onUnhandled(reason: unknown): void {
  if ([...causes(reason)].some((cause) => excused.has(cause))) return;
  if (process.listenerCount("unhandledRejection") > 1) return;
  // Any other error gets Node's usual treatment.
  process.off("unhandledRejection", onUnhandled);
  void Promise.reject(reason);
}
