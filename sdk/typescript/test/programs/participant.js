// The program for `assent conformance participant`.
import assert from "node:assert/strict";
import { createServer } from "node:http";
import { Declined, participant, Refusal } from "@assent-tx/sdk";
import { z } from "zod";
import { database, insert, operations, perform, pool } from "./effects.js";

const port = Number(process.env.PORT);
const schema = z.looseObject({ op: z.enum(Object.keys(operations)), marker: z.string() });
const service = participant("effects", database, { url: `http://127.0.0.1:${port}/assent` });
for (const name of Object.keys(operations)) service.operation(name, schema, perform);
service.action("add", schema, perform, {
  undo: (db, { marker }) => insert(db, marker, -1),
  validate({ op }) {
    if (op === "refuse") throw new Refusal("refused", { code: "declined" });
  },
});
service.externalAction(
  "charge",
  schema,
  async (payload, call) => {
    await operations[payload.op](undefined, payload);
    return { key: call.idempotencyKey, marker: payload.marker };
  },
  {
    undo({ marker }, result, call) {
      assert.deepEqual(result, { key: call.doKey, marker });
      assert.notEqual(call.idempotencyKey, call.doKey);
    },
  },
);

const bill = z.object({
  marker: z.string(),
  amount: z.int(),
  address: z.object({ city: z.string() }).optional(),
  lines: z.array(z.object({ sku: z.string() })).optional(),
  prices: z.record(z.string(), z.object({ cents: z.int() })).optional(),
  notes: z.looseObject({ text: z.string().optional() }).optional(),
});
const undoSchema = z.object({ marker: z.string() });
const addBill = async (db, { marker }) => void (await insert(db, marker, 1));
service.operation("bill", bill, addBill);
service.action("bill", bill, addBill, { timeoutMs: 7000, undoSchema, undo: (db, { marker }) => insert(db, marker, -1) });
service.externalAction(
  "pay",
  bill,
  ({ marker, amount }) => {
    if (amount < 0) throw new Declined("the card was declined", { code: "card_declined" });
    if (amount === 0) throw new Refusal("nothing to pay");
    return { marker };
  },
  { undoSchema, undo() {} },
);

createServer(async (request, response) => {
  if (request.url.startsWith("/assent/")) return service.node(request, response);
  if (request.url === "/features")
    return response.end(
      JSON.stringify({
        features: ["forget", "incarnations", "one_cluster", "external", "shared_pool", "codes", "positions", "contracts"],
      }),
    );
  if (request.url === "/block") {
    await pool.query("DO $$ BEGIN LOCK TABLE conformance_effect IN SHARE MODE; END $$");
    return response.end();
  }
  const marker = decodeURIComponent(request.url.slice("/effects/".length));
  const { rows } = await pool.query("SELECT coalesce(sum(amount), 0) AS sum FROM conformance_effect WHERE marker = $1", [marker]);
  return response.end(rows[0].sum);
}).listen(port, "127.0.0.1", () => service.register());
