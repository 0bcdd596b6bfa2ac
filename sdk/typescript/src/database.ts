import type { Deadline } from "./deadline.js";
import { UsageError } from "./errors.js";
import { isObject } from "./json.js";
import { SCHEMA } from "./schema.js";

export interface DatabaseOptions {
  /** The `--service` of the agent that serves this database. Only own branches need it. */
  service?: string;
  /** Default: `"read committed"`, which lock keys make safe. */
  isolation?: "read committed" | "repeatable read" | "serializable";
}

/** A PostgreSQL database whose work goes through a handle of type `Db`. Get one from `fromPg` or `fromDrizzle`. */
export interface Database<Db> {
  readonly service: string | undefined;
  /** The maximum number of connections. */
  readonly size: number;
  /** Waits for a connection that leaves `spare` others for more urgent work. It returns undefined at the deadline. */
  connect(spare: number, deadline: Deadline): Promise<Connection<Db> | undefined>;
}

/** `begin` and `query` return the first column of the first row, or "" if there is none. */
export interface Connection<Db> {
  /** Begins a local transaction, and calls a function of the schema in the same round trip. */
  begin(enter: "enter" | "enter_own", argument: string): Promise<string>;
  query(sql: string, values?: (string | null)[]): Promise<string>;
  /** Calls `work` with a handle that is valid until it returns. */
  lend<T>(work: (db: Db) => T | PromiseLike<T>): Promise<T>;
  /** Returns the connection to its pool, or closes it if it is broken or still in a transaction. */
  release(): void;
}

/**
 * How many connections each kind of work leaves to the kinds above it. A function in `run` may wait for a lock
 * whose holder must first prepare here, and a prepare may wait for the rows of a branch that must first commit.
 */
export const SPARE = { finish: 0, prepare: 1, run: 2 } as const;

/** Returns the error that the server sent. ORMs wrap it, and their messages contain the statement's parameters. */
export function serverError(error: unknown): { sqlstate: string; message: string } | undefined {
  for (let depth = 0; isObject(error) && depth < 8; error = error.cause, depth++) {
    if (typeof error.code === "string" && typeof error.severity === "string")
      return { sqlstate: error.code, message: String(error.message) };
  }
  return undefined;
}

/** Whether the server rejected a statement, which then had no effect. After a lost connection or a shutdown, that is unknown. */
export function isStatementError(error: unknown): boolean {
  return !/^(08|25|57|58|F0|XX)/.test(serverError(error)?.sqlstate ?? "08");
}

/** Installs the functions of sdk/sql, unless they exist. */
export async function install(connection: Connection<unknown>): Promise<void> {
  try {
    await connection.query(SCHEMA);
  } catch (error) {
    if (serverError(error)?.sqlstate !== "42501") throw error;
    throw new UsageError(
      'this role may not create the schema assent_v1: run the output of "assent schema postgres" as an administrator',
      { cause: error },
    );
  }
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
