// This file is only compiled: it checks the declarations that a CommonJS project sees.
import { Assent, participant } from "@assent-tx/sdk";
import { fromDrizzle } from "@assent-tx/sdk/drizzle";
import { drizzle } from "drizzle-orm/node-postgres";
import { bigint, pgTable, timestamp } from "drizzle-orm/pg-core";
import Fastify from "fastify";
import { z } from "zod";

type Same<A, B> = [A, B] extends [B, A] ? true : false;

const visits = pgTable("visits", { id: bigint({ mode: "bigint" }).notNull(), at: timestamp() });
const database = fromDrizzle(drizzle(""), { service: "visits-db" });
void new Assent({ own: database }).join({}, { locks: ["visits"] }, async (db, tx) => {
  await tx.afterCommit("visits", "none", await db.select().from(visits));
});

const service = participant("visits", database, { url: "" })
  .operation("read", z.any(), () => {}, { locks: [{ key: "visits", mode: "update" }] })
  .action("rows", z.any(), (db) => db.delete(visits).returning(), {
    undo: (_db, _payload, rows) => true satisfies Same<typeof rows, { id: number | bigint; at: string | null }[]>,
  })
  .action("none", z.any(), async () => {}, { undo: (_db, _payload, none) => true satisfies Same<typeof none, null> })
  .externalAction(
    "mixed",
    z.any(),
    (): { at?: Date; raw: unknown; pair: ["a", undefined] } => ({ raw: 1, pair: ["a", undefined] }),
    {
      undo: (_payload, mixed) => true satisfies Same<typeof mixed, { at?: string; raw: unknown; pair: ["a", null] }>,
    },
  );
void Fastify().register(service.fastify, { prefix: "/assent" });
