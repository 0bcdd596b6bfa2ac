import { abandon, type Connection, type Database, type Reserve, SPARE } from "./database.js";
import { Deadline, ignore } from "./deadline.js";

/** How long new work, and any other call, waits for a connection. */
const WORK_QUEUE_MS = 1000;
const FINISH_QUEUE_MS = 10_000;
const OVERFLOW_AFTER_MS = 100;
/** More than one, so that commits share an fsync and a blocked call does not delay the others. */
const FINISH_CONNECTIONS = 4;

/**
 * Chooses the connection for each call to a participant. Queries that wait for a prepared branch's rows can fill the
 * application's pool, so nothing that the branch's transaction still needs may depend on that pool alone.
 */
export class Lanes<Db> {
  readonly #database: Database<Db>;
  readonly #finish: Reserve<Db>;
  readonly #overflow: Reserve<Db>;

  constructor(database: Database<Db>) {
    this.#database = database;
    this.#finish = database.reserve({ min: 1, max: FINISH_CONNECTIONS });
    this.#overflow = database.reserve({ min: 0, max: 1 });
  }

  /** Waits for a connection that never runs the user's code. */
  finish(): Promise<Connection<Db> | undefined> {
    return this.#finish.connect(new Deadline(FINISH_QUEUE_MS));
  }

  /** Waits for a connection for a handler: from the application's pool, or an extra one while that is exhausted. */
  async work(): Promise<Connection<Db> | undefined> {
    const deadline = new Deadline(WORK_QUEUE_MS);
    const pooled = this.#database.connect(SPARE.prepare, deadline);
    const prompt = await new Deadline(OVERFLOW_AFTER_MS).race(pooled);
    if (prompt) return prompt;
    const extra = this.#overflow.connect(deadline).catch(ignore); // the server may have no room for it
    const winner = await Promise.race([pooled.then(ignore, ignore), extra]);
    abandon(winner ? pooled : extra);
    return winner ?? pooled;
  }

  async close(): Promise<void> {
    await Promise.all([this.#finish.close(), this.#overflow.close()]);
  }
}
