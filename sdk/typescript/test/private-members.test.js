// The complete list of the members that the SDK uses although their libraries do not document them. After an upgrade of a
// library, the test of a member that is gone fails with its name, and with the files that need a change.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { PrismaPg } from "@prisma/adapter-pg";
import { drizzle as drizzleMysql } from "drizzle-orm/mysql2";
import { drizzle } from "drizzle-orm/node-postgres";
import { integer, pgTable } from "drizzle-orm/pg-core";
import Knex from "knex";
import { Kysely, PostgresDialect } from "kysely";
import { createPool } from "mysql2/promise";
import { DataSource } from "typeorm";
import { PrismaClient } from "./prisma/dist/generated/prisma/client.js";
import { createDatabase, serverUrl } from "./support.js";

/** By the sample that has them, and then by the source files that use them. */
const MEMBERS = {
  "pg's pool": { "pool.ts": ["Client", "options.max"] },
  "pg's client": {
    "cancel.ts": ["processID", "secretKey", "connection.connect", "connection.requestSsl", "connection.cancel"],
    "cancel.ts and driver.ts": ["connection.stream"],
    "connection.ts and held-records.ts": ["connection.on"],
    "driver.ts, local.ts and savepoints.ts": ["connectionParameters"],
  },
  "Drizzle's database": {
    "drizzle.ts": ["dialect", "session.logger", "session.schema"],
    "local.ts": ["dialect.escapeName"],
  },
  "Drizzle's transaction": { "handles.ts and local.ts": ["dialect", "session.client", "schema", "nestedIndex"] },
  "Drizzle's transaction on MySQL": { "handles.ts": ["dialect", "session.client", "schema", "nestedIndex", "mode"] },
  "Drizzle's insert": { "drizzle.ts": ["getSQL"] },
  Knex: { "knex.ts": ["client.dialect"] },
  "Knex's transaction": { "knex.ts": ["client.acquireConnection", "client.query"] },
  "the result of Knex's client.query": { "knex.ts": ["response.rows"] },
  "Kysely's transaction": { "kysely.ts": ["getExecutor"] },
  "Kysely's executor": { "kysely.ts": ["provideConnection", "withConnectionProvider", "withoutPlugins", "executeQuery"] },
  "Prisma's client": { "local.ts": ["_engineConfig.transactionOptions.timeout"] },
  "Prisma's query": { "prisma-batches.ts and prisma-handle.ts": ["requestTransaction"] },
  "the argument of Prisma's _executeRequest": { "prisma-batches.ts": ["action", "clientMethod", "transaction.kind"] },
  "Prisma's error": {
    "commit-errors.ts and prisma.ts": ["kind", "originalCode", "originalMessage"].map(
      (name) => `meta.driverAdapterError.cause.${name}`,
    ),
  },
  "Prisma's driver adapter": { "prisma-driver.ts": ["underlyingDriver", "startTransaction", "queryRaw", "executeRaw"] },
  "that adapter's transaction": {
    "prisma-driver.ts": ["options.usePhantomQuery", "createSavepoint", "rollbackToSavepoint", "releaseSavepoint"],
  },
  "TypeORM's query runner": { "typeorm.ts": ["transactionDepth", "broadcaster.broadcast"] },
};

const samples = {};
const cleanups = [];

before(async () => {
  const { dsn, pool, drop } = await createDatabase("SELECT");
  const mysql = createPool(serverUrl("ASSENT_TEST_MARIADB_DSN"));
  const knex = Knex({ client: "pg", connection: dsn });
  const source = await new DataSource({ type: "postgres", url: dsn }).initialize();
  cleanups.push(source.destroy.bind(source), knex.destroy.bind(knex), mysql.end.bind(mysql), drop);
  const keep = (name) => async (sample) => void (samples[name] = sample);

  samples["pg's pool"] = pool;
  (samples["pg's client"] = await pool.connect()).release();

  const db = (samples["Drizzle's database"] = drizzle(pool));
  await db.transaction(keep("Drizzle's transaction"));
  await drizzleMysql(mysql).transaction(keep("Drizzle's transaction on MySQL"));
  samples["Drizzle's insert"] = db.insert(pgTable("line", { n: integer() })).values({ n: 1 });

  samples.Knex = knex;
  await knex.transaction(async (trx) => {
    samples["Knex's transaction"] = trx;
    const connection = await trx.client?.acquireConnection?.();
    samples["the result of Knex's client.query"] = connection && (await trx.client.query?.(connection, "SELECT"));
  });

  await new Kysely({ dialect: new PostgresDialect({ pool }) }).transaction().execute(keep("Kysely's transaction"));
  samples["Kysely's executor"] = samples["Kysely's transaction"].getExecutor?.();

  const adapter = new PrismaPg(pool);
  const prisma = (samples["Prisma's client"] = new PrismaClient({ adapter }).$extends({}));
  const execute = Reflect.get(prisma, "_executeRequest");
  Reflect.set(prisma, "_executeRequest", function (request) {
    return execute.call(this, (samples["the argument of Prisma's _executeRequest"] = request));
  });
  samples["Prisma's query"] = prisma.$executeRaw`SELECT 1 / 0`;
  await prisma.$transaction([samples["Prisma's query"]], { maxWait: 60_000, timeout: 60_000 }).catch(keep("Prisma's error"));
  const driver = (samples["Prisma's driver adapter"] = await adapter.connect());
  const transaction = (samples["that adapter's transaction"] = await driver.startTransaction?.());
  await transaction?.rollback();

  await source.transaction((manager) => keep("TypeORM's query runner")(manager.queryRunner));
});

after(async () => {
  for (const cleanup of cleanups) await cleanup();
});

const has = (value, [name, ...rest]) => name === undefined || (name in Object(value) && has(value[name], rest));

for (const [sample, users] of Object.entries(MEMBERS)) {
  test(`${sample} has the private members that the SDK uses`, () => {
    for (const [files, paths] of Object.entries(users)) {
      for (const path of paths) assert.ok(has(samples[sample], path.split(".")), `${sample} has lost ${path}: change ${files}`);
    }
  });
}
