// A lending library on Fastify and Drizzle. Its own branches, its participant and its ordinary queries share one default pool.
import { Aborted, Assent, participant, Refusal, Replayed } from "@assent-tx/sdk";
import { fromDrizzle } from "@assent-tx/sdk/drizzle";
import { eq, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import Fastify from "fastify";
import { z } from "zod";
import { books, loans, notices, readers } from "./schema.js";

const increment = (db, table, column, id) =>
  db
    .update(table)
    .set({ [column]: sql`${table[column]} + 1` })
    .where(eq(table.id, id));

export async function library({ dsn, url, endpoints, timeouts }) {
  const db = drizzle(dsn);
  const database = fromDrizzle(db, { service: "library-db" });
  const assent = new Assent({ endpoints, own: database });
  const desk = participant("desk", database, { url: `${url}/assent`, coordinator: { endpoints } })
    .operation(
      "borrow",
      z.object({ reader: z.int() }),
      async (handle, { reader }) => {
        const { rowCount } = await increment(handle, readers, "borrowed", reader);
        if (!rowCount) throw new Refusal("no such reader");
      },
      { params: { reader: "integer" }, locks: ["readers/{reader}"] },
    )
    .action("notify", z.int(), async (handle, id) => {
      // This inserts nothing if the message overtakes the own branch's commit.
      await handle.insert(notices).select(handle.select({ loan: loans.id }).from(loans).where(eq(loans.id, id)));
    });

  const app = Fastify();
  app.register(desk.fastify, { prefix: "/assent" });
  app.post("/views", ({ body }) => increment(db, books, "views", body.book).returning());
  app.post("/loans", async ({ body: loan }, reply) => {
    const left = new AbortController();
    reply.raw.on("close", () => left.abort());
    const options = { ...timeouts, locks: [`books/${loan.book}`], idempotencyKey: `loan/${loan.id}`, signal: left.signal };
    try {
      await assent.run(options, async (tx) => {
        await increment(tx.db, books, "lent", loan.book);
        await tx.db.insert(loans).values(loan);
        await tx.defer("desk", { op: "borrow", reader: loan.reader });
        await tx.afterCommit("desk", "notify", loan.id);
      });
      return { outcome: "lent" };
    } catch (error) {
      if (error instanceof Replayed) return { outcome: "lent" };
      if (!(error instanceof Aborted)) throw error;
      return { outcome: error.reason };
    }
  });
  app.addHook("onClose", async () => {
    assent.close();
    await desk.close();
    void db.$client.end(); // after a failed test, queries may still wait for prepared rows
  });
  await app.ready();
  return { app, desk };
}
