// The TypeScript client of the checkout.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { Aborted, Assent, localPg, OutcomeUnknown } from "@assent-tx/sdk";
import { Pool } from "pg";

const assent = new Assent({ failFast: true });
const shop = localPg("shop-db", new Pool({ connectionString: process.env.DATABASE_URL }));

function place({ order, way, operations }) {
  const options = { idempotencyKey: order };
  const insert = (db) => db.query("INSERT INTO effect VALUES ('order', $1)", [JSON.stringify({ order })]);
  if (way === "submit") return assent.submit(operations, options);
  if (way === "reserve first") return assent.reserveFirst(shop, operations, options, insert);
  return assent.commit(shop, options, async (db, added) => {
    await insert(db);
    added.push(...operations);
  });
}

async function report(request) {
  try {
    await place(await json(request));
    return { outcome: "committed" };
  } catch (error) {
    const outcome = error instanceof OutcomeUnknown ? "unknown" : "aborted";
    return { outcome, code: error instanceof Aborted ? error.code : undefined, error: String(error) };
  }
}

createServer(async (request, response) => {
  response.end(JSON.stringify(request.method === "POST" ? await report(request) : {}));
}).listen(Number(process.env.PORT), "127.0.0.1");
