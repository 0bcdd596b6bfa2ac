// Each transaction has an own branch and a deferred operation. One side uses the SDK for the client and the participant.
// The other sends the same requests and SQL by hand, without retries, heartbeats or validation.
import { createHash } from "node:crypto";
import { Agent, request } from "node:http";
import { parseArgs } from "node:util";
import { Assent, newId, participant } from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { escapeLiteral } from "pg";
import { z } from "zod";
import { createDatabase, listen } from "../support.js";

const CLIENTS = 16;
const UPDATE = "UPDATE account SET balance = balance + $1 WHERE id = $2";
const SCHEMA = `CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL); INSERT INTO account SELECT generate_series(0, ${CLIENTS}), 0`;
const { values: flags } = parseArgs({
  options: { seconds: { type: "string", default: "5" }, rounds: { type: "string", default: "5" }, memory: { type: "string" } },
});

const coordinator = await startCoordinator();
const shop = await createDatabase(SCHEMA, { max: CLIENTS + 2 });
const bank = await createDatabase(SCHEMA, { max: CLIENTS + 2 });
const servers = [];

async function withSdk() {
  const server = await listen();
  servers.push(server);
  const service = participant("bank-sdk", fromPg(bank.pool), { url: server.url, coordinator: { endpoints: coordinator.url } });
  service.operation(
    "credit",
    z.object({ account: z.int(), amount: z.int() }),
    async (db, { account, amount }) => void (await db.query(UPDATE, [amount, account])),
  );
  server.server.on("request", service.node);
  await service.register();
  const assent = new Assent({ endpoints: coordinator.url, own: fromPg(shop.pool, { service: "shop-db" }) });
  return (account) =>
    assent.run({ locks: [`account/${account}`], lockAtBegin: true }, async (tx) => {
      await tx.db.query(UPDATE, [-1, account]);
      await tx.defer("bank-sdk", { account, amount: 1 }, { locks: [`account/${account}`] });
    });
}

const agent = new Agent({ keepAlive: true });

const readJson = (message) =>
  new Promise((resolve) => {
    const chunks = [];
    message.on("data", (chunk) => chunks.push(chunk)).on("end", () => resolve(JSON.parse(Buffer.concat(chunks))));
  });

async function send(path, body, method = "POST") {
  const response = await new Promise((resolve, reject) => {
    request(coordinator.url + path, { method, agent, headers: { "content-type": "application/json" } }, resolve)
      .on("error", reject)
      .end(JSON.stringify(body));
  });
  const value = await readJson(response);
  if (response.statusCode !== 200) throw new Error(`${path}: ${value.message}`);
  return value;
}

const TICKET = ["service", "cluster", "identity", "token", "transaction", "branch", "shards", "timeout_ms"];
const replyOf = (result) => JSON.parse(Object.values([result].flat().at(-1).rows[0])[0]);
const begin = async (db, enter, argument) =>
  replyOf(
    await db.query(`BEGIN ISOLATION LEVEL READ COMMITTED; SELECT assent_v1.${enter}(${escapeLiteral(JSON.stringify(argument))})`),
  );

async function step(db, { operations, ...call }) {
  const argument = { service: "bank-hand", phase: call.phase, call };
  if (call.phase !== "prepare") return replyOf(await db.query("SELECT assent_v1.finish($1)", [JSON.stringify(argument)]));
  const [{ payload }] = operations;
  let reply = await begin(db, "enter", {
    ...argument,
    count: 1,
    digest: createHash("sha256").update(JSON.stringify(payload)).digest("hex"),
  });
  if (reply.work) {
    await db.query(UPDATE, [payload.amount, payload.account]);
    reply = replyOf(await db.query("SELECT assent_v1.seal($1)", [null]));
  }
  await db.query(reply.prepare ?? "COMMIT");
  return reply;
}

async function byHand() {
  const server = await listen(async (incoming, response) => {
    const call = await readJson(incoming);
    const db = await bank.pool.connect();
    let reply;
    do {
      reply = await step(db, call);
      for (const statement of reply.after) await db.query(statement);
    } while (!reply.status);
    db.release();
    response
      .writeHead(reply.status, { "content-type": "application/json", "content-length": Buffer.byteLength(reply.body) })
      .end(reply.body);
  });
  servers.push(server);
  const { identity } = replyOf(await bank.pool.query(`SELECT assent_v1.setup('{"service":"bank-hand"}')`));
  await send(
    "/v1/services/bank-hand",
    { identity, http: { prepare: server.url, commit: server.url, rollback: server.url } },
    "PUT",
  );
  return async (account) => {
    const id = newId();
    const path = `/v1/transactions/${id}`;
    const locks = [{ key: `account/${account}` }];
    const { tickets } = await send("/v1/transactions:begin", { id, operations: [{ service: "shop-db", when: "own", locks }] });
    const ticket = TICKET.map((name) => escapeLiteral(String(tickets[0][name])));
    const db = await shop.pool.connect();
    try {
      const [, entered] = await db.query(`BEGIN; SELECT assent_v1.begin_own(${ticket}) AS script`);
      await db.query(UPDATE, [-1, account]);
      await send(`${path}/operations`, {
        step: 2,
        operations: [{ service: "bank-hand", payload: { account, amount: 1 }, locks }],
      });
      await db.query(entered.rows[0].script);
    } finally {
      db.release();
    }
    let { state } = await send(`${path}/commit`, {});
    if (state === "committing") ({ state } = await send(`${path}/commit`, { wait: "completed" }));
    if (state !== "committed") throw new Error(`${id} is ${state}`);
  };
}

/** Runs transactions while `more` is true, and returns how many finished each second. */
async function load(transact, more) {
  const start = performance.now();
  let begun = 0;
  await Promise.all(
    Array.from({ length: CLIENTS }, async (_, account) => {
      while (more(begun, performance.now() - start)) {
        begun++;
        await transact(account);
      }
    }),
  );
  return (1000 * begun) / (performance.now() - start);
}

function heap() {
  globalThis.gc();
  return `${(process.memoryUsage().heapUsed / 2 ** 20).toFixed(1)} MiB`;
}

try {
  await coordinator.startAgent("shop-db", shop.dsn);
  const sdk = await withSdk();
  if (flags.memory) {
    const count = Number(flags.memory);
    await load(sdk, (begun) => begun < Math.min(count, 5000));
    console.log(`heap after the warm-up: ${heap()}`);
    await load(sdk, (begun) => begun < count);
    console.log(`heap after ${count} more transactions: ${heap()}`);
  } else {
    const sides = { sdk, hand: await byHand() };
    const ratios = [];
    for (let round = 0; round <= Number(flags.rounds); round++) {
      const rates = {};
      for (const side of round % 2 ? ["sdk", "hand"] : ["hand", "sdk"])
        rates[side] = await load(sides[side], (_, ms) => ms < 1000 * Number(flags.seconds));
      console.log(
        `${round ? `round ${round}` : "warm-up"}: SDK ${rates.sdk.toFixed(0)}/s, hand-written ${rates.hand.toFixed(0)}/s`,
      );
      if (round) ratios.push(rates.sdk / rates.hand);
    }
    console.log(
      `median ratio at ${CLIENTS} clients: ${ratios.toSorted((a, b) => a - b)[ratios.length >> 1].toFixed(2)} (target 0.8)`,
    );
  }
} finally {
  await coordinator.stop();
  for (const server of servers) server.close();
  await Promise.all([shop.drop(), bank.drop()]);
}
