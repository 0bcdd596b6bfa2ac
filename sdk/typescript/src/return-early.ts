// Requests the checks of local commits in the background, for `returnEarly`. The outcome does not depend on these
// requests: without one, the coordinator runs the check after the idle timeout.
import { Api, asTransaction, pathOf } from "./api.js";
import { Deadline } from "./deadline.js";
import { Aborted, LocalCommitLost, messageOf } from "./errors.js";
import type { Scope } from "./nodes.js";
import type { ConnectionOptions } from "./settings.js";
import { isAborted, isDecided } from "./transaction.js";

const SLOTS = 64;
/** The default idle timeout. A pending request keeps the process alive for at most that long. */
const TIMEOUT_MS = 10_000;

export class BackgroundChecks {
  /** Separate from the client's, whose `close` ends its calls at once. */
  readonly #api: Api;
  readonly #pending = new Set<Promise<void>>();
  #closed = false;

  constructor(options: ConnectionOptions) {
    this.#api = new Api(options);
  }

  /** Requests a transaction's check, and returns false if the caller has to do that itself. */
  start(scope: Scope, id: string): boolean {
    if (this.#closed || this.#pending.size >= SLOTS) return false;
    const check = this.#check({ ...scope, deadline: new Deadline(TIMEOUT_MS) }, id).finally(() => this.#pending.delete(check));
    this.#pending.add(check);
    return true;
  }

  async #check(scope: Scope, id: string): Promise<void> {
    try {
      const t = await this.#api.call(scope, {
        path: `${pathOf(id)}/commit`,
        body: { wait: "decided" },
        accept: (body) => asTransaction(body, id, isDecided),
      });
      if (isAborted(t))
        console.error("assent: a local commit is lost:", new LocalCommitLost(id, new Aborted(id, t.abort).message));
    } catch (error) {
      console.warn(
        `assent: cannot confirm the local commit ${id}; its operations will follow the coordinator's own check: ${messageOf(error)}`,
      );
    }
  }

  async drain(): Promise<void> {
    await Promise.all(this.#pending);
  }

  close(): void {
    this.#closed = true;
    void this.drain().then(() => this.#api.close());
  }
}
