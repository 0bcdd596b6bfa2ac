import { DrizzleQueryError, type ExtractTablesWithRelations, type Logger, type RelationalSchemaConfig } from "drizzle-orm";
import { type NodePgDatabase, NodePgSession, NodePgTransaction } from "drizzle-orm/node-postgres";
import type { PgDialect } from "drizzle-orm/pg-core";
import type { Pool, PoolClient } from "pg";
import type { Queryable } from "./adapter.js";
import { Calls, forgottenAwait } from "./awaited.js";
import type { Database, DatabaseOptions } from "./database.js";
import { UsageError } from "./errors.js";
import { fromAdapter } from "./pool.js";

/** A `tablesFilter` for drizzle-kit, whose `push` otherwise drops Assent's tables because your schema does not declare them. */
export const excludeAssentTables = "!assent_*";

/** The handle: what Drizzle's own `db.transaction` passes to its function. */
export type DrizzleTransaction<Schema extends Record<string, unknown>> = NodePgTransaction<
  Schema,
  ExtractTablesWithRelations<Schema>
>;

/** Adapts a database from `drizzle-orm/node-postgres`, with its schema, casing and logger. A nested `transaction` is a savepoint. */
export function fromDrizzle<Schema extends Record<string, unknown>>(
  db: NodePgDatabase<Schema> & { $client: Pool },
  options: DatabaseOptions = {},
): Database<DrizzleTransaction<Schema>> {
  if (db.$cache)
    throw new UsageError(
      "Drizzle's query cache would be invalidated before the commit, and then keep old rows: pass a database without a cache",
    );
  // Drizzle's `transaction` ends with COMMIT, so the handle is assembled from the same parts.
  const { dialect, session } = db as unknown as {
    dialect: PgDialect;
    session: { logger: Logger; schema: RelationalSchemaConfig<ExtractTablesWithRelations<Schema>> | undefined };
  };
  async function run<T>(client: Queryable, work: (tx: DrizzleTransaction<Schema>) => Promise<T>): Promise<T> {
    const ownSession = new NodePgSession<Schema, ExtractTablesWithRelations<Schema>>(
      client as PoolClient,
      dialect,
      session.schema,
      { logger: session.logger },
    );
    const tx: DrizzleTransaction<Schema> = new NodePgTransaction(dialect, ownSession, session.schema);
    const verify = watchWrites(tx);
    const value = await work(tx);
    verify();
    return value;
  }
  return fromAdapter(db.$client, { run, commitError }, options);
}

const commitError = (error: unknown): Error => new DrizzleQueryError("commit", [], error as Error);

/**
 * Drizzle runs a statement only when it is awaited, so a forgotten `await` would commit without it. This tracks the
 * writes that were built but never turned into SQL, and nested transactions. It returns a function that throws if
 * any was not awaited.
 */
function watchWrites(root: object): () => void {
  const unsent = new Set<object>();
  const nested = new Calls();
  const expect = (statement: object, sentBy: string): void => {
    unsent.add(statement);
    afterCall(statement, sentBy, () => unsent.delete(statement));
  };
  const expectWrite = (statement: object): void => expect(statement, "getSQL");

  function watchBuilders(source: object): void {
    afterCall(source, "insert", (builder) => ["values", "select"].forEach((name) => afterCall(builder, name, expectWrite)));
    afterCall(source, "update", (builder) => afterCall(builder, "set", expectWrite));
    afterCall(source, "delete", expectWrite);
  }

  function watch(tx: object): void {
    watchBuilders(tx);
    afterCall(tx, "with", watchBuilders);
    afterCall(tx, "execute", (raw) => expect(raw, "execute"));
    const nesting = tx as { transaction(work: (inner: object) => unknown): Promise<unknown> };
    const transaction = nesting.transaction.bind(tx);
    nesting.transaction = (work) =>
      nested.track(
        transaction((inner) => {
          watch(inner);
          return work(inner);
        }),
      );
  }

  watch(root);
  return () => {
    if (unsent.size > 0) throw forgottenAwait("Drizzle statement");
    nested.assertAwaited("nested transaction");
  };
}

function afterCall(target: object, name: string, listener: (result: object) => unknown): void {
  const methods = target as Record<string, (...args: unknown[]) => object>;
  const method = methods[name]!;
  methods[name] = (...args) => {
    const result = method.apply(target, args);
    listener(result);
    return result;
  };
}
