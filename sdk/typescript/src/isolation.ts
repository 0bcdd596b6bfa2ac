// Branches set their own isolation level, which overrides the default of the server, the role or the pool.
import type { Connection } from "./database.js";

export const DEFAULT_ISOLATION = "read committed";
const STRICTER_LEVELS = ["repeatable read", "serializable"];
export const ISOLATION_LEVELS = [DEFAULT_ISOLATION, ...STRICTER_LEVELS];

/** Returns whether a level is above the default. */
export const isStricter = (level: string): boolean => STRICTER_LEVELS.includes(level);

/** Reports the first branch of a client or participant that runs below its session's default. */
export class IsolationReport {
  readonly #service: string;
  #hasWarned = false;

  constructor(service: string) {
    this.#service = service;
  }

  /** Follows the connection's `begin`. */
  check({ loweredFrom }: Connection<unknown>): void {
    if (!loweredFrom || this.#hasWarned) return;
    this.#hasWarned = true;
    process.emitWarning(
      `ISOLATION_LOWERED: the branches of ${this.#service} run at the isolation level ${DEFAULT_ISOLATION}, although the ` +
        `session's default is ${loweredFrom}: pass { isolation: "${loweredFrom}" } to fromPg or your ORM's adapter, ` +
        `or { isolation: "${DEFAULT_ISOLATION}" } to keep the lower level`,
      "AssentWarning",
    );
  }
}
