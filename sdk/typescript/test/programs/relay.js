// This language's part in the transfer across all SDKs. It is a client, a called service and a participant at once.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { Assent, localPg, OutcomeUnknown, participant, Refusal } from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { Pool } from "pg";
import { z } from "zod";

const { DATABASE_URL, OWN_SERVICE, PORT, SERVICE } = process.env;
const pool = new Pool({ connectionString: DATABASE_URL, max: 16 });
const database = fromPg(pool, { service: OWN_SERVICE });
const local = localPg(OWN_SERVICE, pool);
const assent = new Assent({ own: database });
const entry = z.object({ transfer: z.string(), account: z.int(), amount: z.int() });

async function apply(db, kind, { transfer, account, amount }) {
  const { rowCount } = await db.query("UPDATE account SET balance = balance + $1 WHERE id = $2", [amount, account]);
  if (!rowCount) throw new Refusal("no such account");
  await db.query("INSERT INTO entry (transfer, kind, amount) VALUES ($1, $2, $3)", [transfer, kind, amount]);
}

const service = participant(SERVICE, database, { url: `http://127.0.0.1:${PORT}/assent` });
service.operation("apply", entry, (db, e) => apply(db, "operation", e), {
  params: { account: "integer" },
  locks: ["account/{account}"],
});

function withOwnBranch(options, own, join, operations) {
  return assent.run(options, async (tx) => {
    await apply(tx.db, "own", own);
    for (const { url, account, amount } of join) {
      const headers = { ...tx.headers(), "content-type": "application/json" };
      const response = await fetch(url, {
        method: "POST",
        headers,
        body: JSON.stringify({ transfer: own.transfer, account, amount }),
        signal: AbortSignal.timeout(30_000),
      });
      const text = await response.text();
      if (response.status !== 200) throw new Error(`${url}: ${response.status} ${text}`);
    }
    for (const operation of operations) await tx.defer(operation.service, operation.payload);
  });
}

async function run({ join, defer, ...own }) {
  const { transfer } = own;
  const options = { locks: [`account/${own.account}`], labels: { transfer } };
  const operations = (defer ?? []).map(({ service: name, account, amount }) => ({
    service: name,
    payload: { op: "apply", transfer, account, amount },
  }));
  try {
    // No service can join a local commit.
    if (join?.length || own.account % 2 === 0) await withOwnBranch(options, own, join ?? [], operations);
    else await assent.reserveFirst(local, operations, options, (db) => apply(db, "own", own));
    return { outcome: "committed" };
  } catch (error) {
    console.error(`${transfer}: ${error}`);
    return { outcome: error instanceof OutcomeUnknown ? "unknown" : "aborted" };
  }
}

let registered = false;

async function respond(request) {
  if (request.url === "/health") return [registered ? 200 : 503, {}];
  if (request.url === "/transfer") return [200, await run(await json(request))];
  if (request.url !== "/join") return [404, {}];
  const e = entry.parse(await json(request));
  await assent.join(request.headers, { locks: [`account/${e.account}`] }, (db) => apply(db, "joined", e));
  return [200, {}];
}

createServer(async (request, response) => {
  if (request.url.startsWith("/assent/")) return service.node(request, response);
  const [status, body] = await respond(request).catch((error) => [500, { error: String(error) }]);
  return response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
}).listen(Number(PORT), "127.0.0.1", async () => {
  await service.register();
  registered = true;
});
