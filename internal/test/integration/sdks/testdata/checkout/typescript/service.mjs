// The TypeScript service of the checkout.
import { createServer } from "node:http";
import { Declined, participant } from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { Pool } from "pg";
import { z } from "zod";

const { DATABASE_URL, PORT, PROVIDER_URL, VERSION } = process.env;

const Address = z.object({ city: z.string() });
const SaleV1 = z.object({ order: z.string(), card: z.string(), address: Address });
const SaleV2 = SaleV1.extend({ address: Address.extend({ zip: z.string().optional() }), discount: z.int().optional() });
const Sale = VERSION === "1" ? SaleV1 : SaleV2;

const store = (kind) => async (db, sale) => {
  await db.query("INSERT INTO effect VALUES ($1, $2)", [kind, JSON.stringify(sale)]);
};

async function post(path, sale, call) {
  const headers = { "idempotency-key": call.idempotencyKey };
  const response = await fetch(PROVIDER_URL + path, { method: "POST", headers, body: JSON.stringify(sale) });
  const body = await response.text();
  if (response.status === 402) throw new Declined("the card was declined", { code: "card_declined" });
  if (!response.ok) throw new Error(`the provider responded with ${response.status}`);
  return body;
}

const pool = new Pool({ connectionString: DATABASE_URL });
const service = participant("typescript", fromPg(pool), { url: `http://127.0.0.1:${PORT}/assent` })
  .operation("bill", Sale, store("bill"), { params: { order: "string" }, locks: ["orders/{order}"] })
  .action("ship", Sale, store("ship"), { undo: store("unship") })
  .action("receipt", Sale, store("receipt"))
  .externalAction("charge", Sale, async (sale, call) => JSON.parse(await post("/charges", sale, call)).id, {
    undo: (sale, id, call) => post(`/charges/${id}/refund`, sale, call),
  });

createServer(service.node).listen(Number(PORT), "127.0.0.1", () => service.register());
process.once("SIGTERM", async () => {
  await service.close();
  process.exit();
});
