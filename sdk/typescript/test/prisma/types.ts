// This file is only compiled: it checks the types of the Prisma and Knex handles.
import { Assent, localKnex, localPg, localPrisma, participant } from "@assent-tx/sdk";
import { AssentPrismaPg, fromPrisma } from "@assent-tx/sdk/prisma";
import { Recorder } from "@assent-tx/sdk/testing";
import knex from "knex";
import { Pool } from "pg";
import { z } from "zod";
import { type Prisma, PrismaClient } from "./generated/prisma/client.js";

const adapter = new AssentPrismaPg(new Pool());
const prisma = new PrismaClient({ adapter });
const firstLine = (db: Prisma.TransactionClient) => db.line.findFirstOrThrow();

participant("lines", fromPrisma(prisma, adapter), { url: "" }).action("first", z.any(), firstLine, {
  undo: (_db, _payload, line) => line satisfies { serial: number | bigint; weight: string },
});

const charge = z.object({ order: z.string(), cents: z.int() });
participant("payments", fromPrisma(prisma, adapter), { url: "" })
  .operation("note", charge, firstLine, { params: { cents: "integer?", tags: "string[]?" } })
  .action("book", charge, firstLine, { undo: (_db, { cents }) => cents satisfies number })
  .externalAction("charge", charge, ({ cents }) => cents, {
    undoSchema: charge.pick({ order: true }),
    // @ts-expect-error -- the undo gets only what its own schema names
    undo: ({ order, cents }, result) => [order satisfies string, result satisfies number, cents],
  });

const extended = prisma.$extends({
  result: { order: { free: { needs: { price: true }, compute: ({ price }) => price === 0 } } },
});
void new Assent({ own: fromPrisma(extended, adapter) }).run({ locks: [] }, async ({ db }) => {
  // @ts-expect-error -- the SDK owns the connection
  await db.$disconnect();
  return (await db.order.findFirstOrThrow()).free satisfies boolean;
});

void new Assent().commit(localPrisma("shop-db", prisma, { isolationLevel: "Serializable" }), firstLine);
void new Assent().commit(
  localPrisma("shop-db", extended),
  async (db) => (await db.order.findFirstOrThrow()).free satisfies boolean,
);
void new Assent().commit(localPg("shop-db", new Pool()), async (db) => (await db.query<{ n: number }>("SELECT $1 n", [1])).rows);

void new Assent().reserveFirst(localPrisma("shop-db", prisma), [{ service: "bank", payload: 1 }], firstLine);
void new Assent()
  .reserveFirst(localPg("shop-db", new Pool()), [], { idempotencyKey: "a" }, (db, { id }) => db.query("SELECT $1", [id]))
  .then(({ rowCount }) => rowCount satisfies number | null);

const recorder: Assent = new Recorder();
void recorder.commit(
  localKnex("shop-db", knex({ client: "pg" }), { isolationLevel: "serializable" }),
  async (trx, operations) => {
    // @ts-expect-error -- the handle has a type
    trx.missing();
    operations.beforeCommit(({ id }, db) => db("orders").update({ id }));
    return trx.isCompleted() satisfies boolean;
  },
);
