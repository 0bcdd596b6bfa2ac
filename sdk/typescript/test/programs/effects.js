// The operations of docs/reference/conformance.md, through the adapter that the first argument names.
import { setTimeout as sleep } from "node:timers/promises";
import { Refusal } from "@assent-tx/sdk";
import { Pool } from "pg";

export const pool = new Pool({ connectionString: process.env.DATABASE_URL, max: 10 });

const adapters = {
  async pg() {
    const { fromPg } = await import("@assent-tx/sdk/pg");
    return {
      database: fromPg(pool, { service: "shop-db" }),
      insert: (db, marker, amount) =>
        db.query("INSERT INTO conformance_effect (marker, amount) VALUES ($1, $2)", [marker, amount]),
      execute: (db, statement) => db.query(statement),
    };
  },
  async drizzle() {
    const { fromDrizzle } = await import("@assent-tx/sdk/drizzle");
    const { drizzle } = await import("drizzle-orm/node-postgres");
    const { integer, pgTable, text } = await import("drizzle-orm/pg-core");
    const effects = pgTable("conformance_effect", { marker: text(), amount: integer() });
    return {
      database: fromDrizzle(drizzle(pool), { service: "shop-db" }),
      insert: (db, marker, amount) => db.insert(effects).values({ marker, amount }),
      execute: (db, statement) => db.execute(statement),
    };
  },
  async prisma() {
    const { AssentPrismaPg, fromPrisma } = await import("@assent-tx/sdk/prisma");
    const { PrismaClient } = await import("../prisma/dist/generated/prisma/client.js");
    const adapter = new AssentPrismaPg(pool);
    const prisma = new PrismaClient({ adapter });
    await prisma.$connect(); // loads the query compiler, which would otherwise count against a case's timeout
    return {
      database: fromPrisma(prisma, adapter, { service: "shop-db" }),
      insert: (db, marker, amount) => db.effect.create({ data: { marker, amount } }),
      execute: (db, statement) => db.$executeRawUnsafe(statement),
    };
  },
};

export const { database, insert, execute } = await adapters[process.argv[2]]();

/** What each operation does after it has added its effect. */
export const operations = {
  add: (_db, payload) => payload,
  refuse: () => Promise.reject(new Refusal("refused", { code: "declined" })),
  throw: () => Promise.reject(new Error("failed")),
  slow: (_db, { ms }) => sleep(ms),
  violate: (db, { marker }) => insert(db, marker, 0),
  conflict: (db) => execute(db, "DO $$ BEGIN RAISE lock_not_available; END $$"),
  swallow: (db) => execute(db, "SELECT 1/0").catch(() => {}),
  commit: (db) => execute(db, "COMMIT").catch(() => {}),
};

export async function perform(db, payload) {
  if (payload.op === "sql") return execute(db, payload.sql);
  await insert(db, payload.marker, 1);
  return operations[payload.op](db, payload);
}
