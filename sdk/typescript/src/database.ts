import { type Deadline, ignore } from "./deadline.js";
import { UsageError } from "./errors.js";
import { isObject } from "./json.js";
import { SCHEMA } from "./schema.js";

export interface DatabaseOptions {
  /** The `--service` of the agent that serves this database. Only own branches need it. */
  service?: string;
  /** Default: the session's default, as in a plain transaction. */
  isolation?: "read committed" | "repeatable read" | "serializable";
}

/** A PostgreSQL database whose work goes through a handle of type `Db`. Get one from `fromPg`, for example. */
export interface Database<Db> {
  readonly service: string | undefined;
  /** The maximum number of connections. */
  readonly size: number;
  /** Waits for a connection that leaves `spare` others for more urgent work. It returns undefined at the deadline. */
  connect(spare: number, deadline: Deadline): Promise<Connection<Db> | undefined>;
  /** Returns up to `max` additional connections, which open on demand. `min` of them stay open while idle. */
  reserve(limits: { min: number; max: number }): Reserve<Db>;
}

/** Connections outside the application's pool. */
export interface Reserve<Db> {
  connect(deadline: Deadline): Promise<Connection<Db> | undefined>;
  /** Closes the connections. Calls may still arrive, so `connect` keeps working, with a new connection for each use. */
  close(): Promise<void>;
}

/** Is called when a statement is issued. It returns a function that gets the command tags if the statement succeeds. */
export type WatchStatement = (text: string) => (commands: string[]) => void;

/** `begin` and `query` return the first column of the first row, or "" if there is none. */
export interface Connection<Db> {
  /** @internal The isolation level of the transaction that `begin` has started. */
  readonly isolation: string;
  /** @internal How long the current statement has been running, or 0 if there is none. */
  readonly statementAgeMs: number;
  /** Begins a local transaction, and calls a function of the schema in the same round trip. */
  begin(enter: "enter_watched" | "begin_own", ...args: string[]): Promise<string>;
  query(sql: string, values?: (string | null)[]): Promise<string>;
  /** Calls `work` with a handle that is valid until it returns. `watch` sees each of its statements. */
  lend<T>(work: (db: Db) => T | PromiseLike<T>, watch?: WatchStatement): Promise<T>;
  /** @internal Returns what the ORM's COMMIT would throw in place of an error of `query`. */
  commitError(error: unknown): unknown;
  /** Cancels the running statement and closes the connection, even if it is lent. Statements then fail with `reason`. */
  interrupt?(reason: unknown): void;
  /** @internal Cancels the running statement. The connection stays usable until `release`, which closes it. */
  cancel(): Promise<void>;
  /** Returns the connection to its pool, or closes it if it is broken or still in a transaction. */
  release(): void;
}

/**
 * How many of the pool's connections each kind of work leaves free. A function in `run` may wait for a key whose
 * holder must first join or prepare here, and any function may run a query on the pool.
 */
export const SPARE = { prepare: 1, join: 1, run: 2 } as const;

/** Gives up waiting for a connection, and releases it if it arrives later. */
export function abandon(connecting: Promise<Connection<unknown> | undefined>): undefined {
  connecting.then((late) => late?.release(), ignore);
}

/** An error that PostgreSQL sent. */
export interface ServerError {
  sqlstate: string;
  message: string;
}

const noted = new WeakMap<object, ServerError>();

export function* causes(error: unknown): Generator<Record<string, unknown>> {
  for (let depth = 0; isObject(error) && depth < 8; error = error.cause, depth++) yield error;
}

/** Lets `serverError` see through an ORM's error, which must reach the application unchanged. */
export function noteServerError(thrown: unknown, unwrap: (error: unknown) => ServerError | undefined): void {
  for (const error of causes(thrown)) {
    const found = unwrap(error);
    if (found) noted.set(error, { sqlstate: found.sqlstate, message: found.message });
  }
}

/** Returns the error that the server sent. ORMs wrap it, and their messages contain the statement's parameters. */
export function serverError(thrown: unknown): ServerError | undefined {
  for (const error of causes(thrown)) {
    if (noted.has(error)) return noted.get(error);
    if (typeof error.code === "string" && typeof error.severity === "string")
      return { sqlstate: error.code, message: String(error.message) };
  }
  return undefined;
}

/** Whether the server rejected a statement, which then had no effect. After a lost connection or a shutdown, that is unknown. */
export function isStatementError(error: unknown): boolean {
  return !/^(08|25|57|58|F0|XX)/.test(serverError(error)?.sqlstate ?? "08");
}

export function lacksTables(error: unknown): boolean {
  const { sqlstate = "", message = "" } = serverError(error) ?? {};
  if (message.includes("TABLES_INCOMPLETE")) return false;
  return ["42P01", "AS005"].includes(sqlstate) && /assent_(outcome|action|watermark|cluster)/.test(message);
}

/** Rethrows an error of one of the SDK's own statements, with advice if the application has caused it. */
export function explain(error: unknown): never {
  if (error instanceof UsageError) throw error;
  const { sqlstate = "", message = "" } = serverError(error) ?? {};
  const options = { cause: error };
  if (sqlstate === "25P02")
    throw new UsageError(
      "the function ignored an SQL error, which aborted its local transaction: rethrow it, or use a savepoint",
      options,
    );
  if (sqlstate === "42501")
    throw new UsageError(`${message}: have an administrator run the output of "assent schema postgres --role ROLE"`, options);
  throw ["AS002", "AS004", "AS005"].includes(sqlstate) ? new UsageError(message, options) : error;
}

/** Installs the functions of sdk/sql, unless they exist. */
export async function install(connection: Connection<unknown>): Promise<void> {
  await connection.query(SCHEMA).catch(explain);
}

/** Returns a function that calls `load` until it succeeds once, and then repeats its value. */
export function once<A extends unknown[], T>(load: (...args: A) => Promise<T>): (...args: A) => Promise<T> {
  let loaded: Promise<T> | undefined;
  return (...args) =>
    (loaded ??= load(...args).catch((error: unknown) => {
      loaded = undefined;
      throw error;
    }));
}
