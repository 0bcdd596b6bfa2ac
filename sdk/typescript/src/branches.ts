import { type Connection, type Database, explain, install, serverError } from "./database.js";
import { encodeRefusal, messageOf, Refusal } from "./errors.js";
import { stringify } from "./json.js";
import { Lanes } from "./lanes.js";
import { LockWatcher } from "./lock-watch.js";
import { type Answer, HttpError } from "./routes.js";

const MAX_ROUNDS = 5;
const MAX_CACHED_VOTES = 10_000;
const MAX_CACHED_CHARACTERS = 16 << 20;

/** The checks of `setup` for a service with operations, except that they allow an agent's reservations. */
const CHECK_PREPARED = `DO $$ BEGIN
  PERFORM assent_v1.check_server(true);
  IF EXISTS (SELECT FROM assent_outcome WHERE state = 'prepared'
      AND substr(operations, 2, 23) IS DISTINCT FROM ' {"assent_reservation":') THEN
    RAISE 'branches in this database are waiting for the Commit or Rollback of a Go Handler: '
      'run that service until they have ended' USING ERRCODE = 'AS005';
  END IF;
END $$`;

/** What a function of the schema says to do next. */
interface Reply extends Partial<Answer> {
  work?: boolean;
  result?: string;
  watch?: string;
  prepare?: string;
  after: string[];
  cached?: boolean;
}

export interface Setup {
  identity: string;
  /** The cluster that the database is bound to. */
  cluster: string | null;
}

/** Runs the user's code, and returns its results. An undo gets the stored result of its action. */
export type Work<Db> = (db: Db, stored: string | undefined) => Promise<unknown[]>;

/** Serves calls with the functions of sdk/sql, which contain the participant's rules. */
export class Branches<Db> {
  readonly #lanes: Lanes<Db>;
  readonly #report: (message: string, error: unknown) => void;
  /** The yes votes of prepared branches, whose stored results are invisible until the commit. */
  readonly #votes = new Map<string, string>();
  readonly #lockWatcher: LockWatcher;
  #cachedCharacters = 0;
  #hadTables = false;

  constructor(
    service: string,
    database: Database<Db>,
    lockTimeoutMs: number | undefined,
    report: (message: string, error: unknown) => void,
  ) {
    this.#lanes = new Lanes(database);
    this.#lockWatcher = new LockWatcher(this.#lanes, lockTimeoutMs, report);
    this.#report = report;
  }

  setup(request: { service: string; prepared: boolean; actions: boolean }): Promise<Setup> {
    return this.#connected("finish", async (connection) => {
      await install(connection);
      // Each registration repeats the setup, which must not replace dropped tables with empty ones.
      if (this.#hadTables)
        await connection.query(
          `SELECT FROM assent_outcome, assent_watermark, assent_cluster${request.actions ? ", assent_action" : ""} LIMIT 0`,
        );
      const found = await connection
        .query("SELECT assent_v1.setup($1)", [stringify({ ...request, prepared: false })])
        .catch(explain);
      if (request.prepared) await connection.query(CHECK_PREPARED).catch(explain);
      this.#hadTables = true;
      return JSON.parse(found) as Setup;
    });
  }

  close(): Promise<void> {
    return this.#lanes.close();
  }

  /** Serves a call that runs no user code. */
  async call(name: "finish" | "status" | "in_doubt", request: object, branch = ""): Promise<Answer> {
    const text = stringify(request);
    const answer = await this.#serve("finish", async (connection) =>
      reply(await connection.query(`SELECT assent_v1.${name}($1)`, [text])),
    );
    if (name === "finish" && answer.status === 200) this.#forget(branch);
    return answer;
  }

  /** Serves a prepare, a do or an undo. */
  work(request: object, branch: string, work: Work<Db>): Promise<Answer> {
    const text = stringify(request);
    return this.#serve("work", async (connection) => {
      const next = await this.#transact(connection, text, branch, work);
      return next.cached ? { ...next, body: this.#votes.get(branch) ?? next.body } : next;
    });
  }

  async #transact(connection: Connection<Db>, request: string, branch: string, work: Work<Db>): Promise<Reply> {
    const entered = reply(await connection.begin("enter_watched", request));
    if (!entered.work) {
      await connection.query("COMMIT"); // enter may have stored a refusal or a tombstone
      return entered;
    }
    let cached = false;
    try {
      const sealed = await this.#lockWatcher.during(entered.watch, connection, async () => {
        const results = await connection.lend((db) => work(db, entered.result));
        const hasResults = results.some((result) => result !== undefined);
        return reply(await connection.query("SELECT assent_v1.seal($1)", [hasResults ? stringify(results) : null]));
      });
      // Also without results: a vote that is not cached says that its results are pending, which costs another call.
      if (sealed.prepare && sealed.body) {
        this.#remember(branch, sealed.body);
        cached = true;
      }
      await connection.query(sealed.prepare ?? "COMMIT");
      return sealed;
    } catch (error) {
      if (cached) this.#forget(branch);
      const server = serverError(error);
      const failure = error instanceof Refusal ? { ...encodeRefusal(error), retryable: error.retryable } : (server ?? {});
      let refused: Reply | undefined;
      try {
        await connection.query("ROLLBACK");
        return (refused = reply(await connection.query("SELECT assent_v1.refuse($1, $2)", [request, stringify(failure)])));
      } finally {
        if (!refused || refused.status === 500) this.#report(`the work of branch ${branch} failed`, server ?? error);
      }
    }
  }

  #serve(lane: "finish" | "work", step: (connection: Connection<Db>) => Promise<Reply>): Promise<Answer> {
    return this.#connected(lane, async (connection) => {
      let problem = "the branch keeps changing";
      for (let round = 0; round < MAX_ROUNDS; round++) {
        const { after, status, body = "" } = await step(connection);
        try {
          for (const statement of after) await connection.query(statement);
          if (status) return { status, body };
        } catch (error) {
          problem = messageOf(error); // a concurrent call may have ended the branch, which the next round finds out
        }
      }
      throw new Error(problem);
    });
  }

  async #connected<T>(lane: "finish" | "work", use: (connection: Connection<Db>) => Promise<T>): Promise<T> {
    const connection = await this.#lanes[lane]();
    if (!connection) throw new HttpError(503, "no database connection is available");
    try {
      return await use(connection);
    } finally {
      connection.release();
    }
  }

  #remember(branch: string, vote: string): void {
    this.#forget(branch);
    this.#votes.set(branch, vote);
    this.#cachedCharacters += vote.length;
    for (const oldest of this.#votes.keys()) {
      if (this.#votes.size <= MAX_CACHED_VOTES && this.#cachedCharacters <= MAX_CACHED_CHARACTERS) break;
      this.#forget(oldest);
    }
  }

  #forget(branch: string): void {
    this.#cachedCharacters -= this.#votes.get(branch)?.length ?? 0;
    this.#votes.delete(branch);
  }
}

const reply = (text: string): Reply => JSON.parse(text) as Reply;
