import { type Connection, type Database, install, serverError, SPARE } from "./database.js";
import { Deadline } from "./deadline.js";
import { messageOf, Refusal, UsageError } from "./errors.js";
import { stringify } from "./json.js";
import { type Answer, HttpError } from "./routes.js";

const MAX_ROUNDS = 5;
/** How long new work, and any other call, waits for a connection before it gets a 503. */
const WORK_QUEUE_MS = 1000;
const FINISH_QUEUE_MS = 10_000;
const MAX_CACHED_VOTES = 10_000;
const MAX_CACHED_CHARACTERS = 16 << 20;

/** What a function of the schema says to do next. */
interface Reply extends Partial<Answer> {
  work?: boolean;
  result?: string;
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
  readonly #database: Database<Db>;
  readonly #report: (message: string, error: unknown) => void;
  /** The yes votes of prepared branches, whose stored results are invisible until the commit. */
  readonly #votes = new Map<string, string>();
  #cachedCharacters = 0;

  constructor(database: Database<Db>, report: (message: string, error: unknown) => void) {
    if (database.size < 2)
      throw new UsageError("a participant needs a pool of at least 2 connections, because it keeps one free for commits");
    this.#database = database;
    this.#report = report;
  }

  setup(request: object): Promise<Setup> {
    return this.#connected(SPARE.finish, FINISH_QUEUE_MS, async (connection) => {
      await install(connection);
      const found = await connection.query("SELECT assent_v1.setup($1)", [stringify(request)]).catch((error: unknown) => {
        const cause = serverError(error);
        throw cause?.sqlstate === "AS005" ? new UsageError(cause.message, { cause: error }) : error;
      });
      return JSON.parse(found) as Setup;
    });
  }

  /** Serves a call that runs no user code. */
  async call(name: "finish" | "status" | "in_doubt", request: object, branch = ""): Promise<Answer> {
    const text = stringify(request);
    const answer = await this.#serve(SPARE.finish, FINISH_QUEUE_MS, async (connection) =>
      reply(await connection.query(`SELECT assent_v1.${name}($1)`, [text])),
    );
    if (name === "finish" && answer.status === 200) this.#forget(branch);
    return answer;
  }

  /** Serves a prepare, a do or an undo. */
  work(request: object, branch: string, work: Work<Db>): Promise<Answer> {
    const text = stringify(request);
    return this.#serve(SPARE.prepare, WORK_QUEUE_MS, async (connection) => {
      const next = await this.#transact(connection, text, branch, work);
      return next.cached ? { ...next, body: this.#votes.get(branch) ?? next.body } : next;
    });
  }

  async #transact(connection: Connection<Db>, request: string, branch: string, work: Work<Db>): Promise<Reply> {
    const entered = reply(await connection.begin("enter", request));
    if (!entered.work) {
      await connection.query("COMMIT"); // enter may have stored a refusal or a tombstone
      return entered;
    }
    let cached = false;
    try {
      const results = await connection.lend((db) => work(db, entered.result));
      cached = results.some((result) => result !== undefined);
      const sealed = reply(await connection.query("SELECT assent_v1.seal($1)", [cached ? stringify(results) : null]));
      if (cached && sealed.prepare && sealed.body) this.#remember(branch, sealed.body);
      await connection.query(sealed.prepare ?? "COMMIT");
      return sealed;
    } catch (error) {
      if (cached) this.#forget(branch);
      const server = serverError(error);
      const failure =
        error instanceof Refusal ? { reason: error.message.toWellFormed(), retryable: error.retryable } : (server ?? {});
      let refused: Reply | undefined;
      try {
        await connection.query("ROLLBACK");
        return (refused = reply(await connection.query("SELECT assent_v1.refuse($1, $2)", [request, stringify(failure)])));
      } finally {
        if (!refused || refused.status === 500) this.#report(`the work of branch ${branch} failed`, server ?? error);
      }
    }
  }

  #serve(spare: number, queueMs: number, step: (connection: Connection<Db>) => Promise<Reply>): Promise<Answer> {
    return this.#connected(spare, queueMs, async (connection) => {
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

  async #connected<T>(spare: number, queueMs: number, use: (connection: Connection<Db>) => Promise<T>): Promise<T> {
    const connection = await this.#database.connect(spare, new Deadline(queueMs));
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
