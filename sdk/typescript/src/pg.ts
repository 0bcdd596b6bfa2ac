import type { Pool } from "pg";
import type { Queryable } from "./connection.js";
import type { Database, DatabaseOptions } from "./database.js";
import { fromPool } from "./pool.js";

export type { Queryable };

/** Adapts a node-postgres pool. The handle has the `query` method of a client. */
export function fromPg(pool: Pool, options: DatabaseOptions = {}): Database<Queryable> {
  return fromPool(pool, options, (client) => ({ db: client }));
}
