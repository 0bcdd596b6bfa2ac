// Deployments and slow providers, as far as the conformance suites cannot see them.
import assert from "node:assert/strict";
import { connect, createServer as createHttp2Server } from "node:http2";
import { once } from "node:events";
import { json } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { Assent, newId, participant, Refusal } from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { startParticipant } from "@assent-tx/sdk/testing";
import Fastify from "fastify";
import { Pool } from "pg";
import { z } from "zod";
import * as mini from "zod/mini";
import { gate, listen, lossyProxy, serverUrl, until } from "./support.js";

const v1 = z.object({ order: z.string(), discount: z.int().optional() });
const fail = () => Promise.reject(new Error("not yet"));
const provider = { calls: 0, responds: gate() };
let shop, stuck, waiting;

/** Returns a participant that is not registered. */
const define = (name = "shop", endpoints = shop.coordinator.url, pool = shop.pool) =>
  participant(name, fromPg(pool), { url: "http://127.0.0.1:1", coordinator: { endpoints }, onError() {} });

const headersOf = (more) => ({ "content-type": "application/json", "idempotency-key": `${newId()}/1/do`, ...more });
const post = (url, payload, headers) =>
  fetch(url, { method: "POST", headers: headersOf(headers), body: JSON.stringify(payload) });

before(async () => {
  shop = await startParticipant(Pool, serverUrl("ASSENT_TEST_DSN"), (pool, options) =>
    participant("shop", fromPg(pool), { ...options, onError() {} })
      .action("charge", v1, () => {}, { undo: fail })
      .externalAction("pay", v1, () => (provider.calls++, provider.responds), { undo() {} })
      .action("book", v1, () => {}, { undo() {} })
      .action("refuse", z.any(), () => Promise.reject(new Refusal("no")), { undo() {} })
      .action("mail", v1, () => {}),
  );
  const payload = { order: "1", discount: 5 };
  const submit = (id, ...operations) =>
    shop.assent.submit(
      operations.map((operation) => ({ service: "shop", payload, ...operation })),
      { id, wait: "decided" },
    );
  [stuck, waiting] = [newId(), newId()];
  await assert.rejects(submit(stuck, { action: "charge", name: "first" }, { action: "refuse", after: ["first"] }), {
    reason: "ACTION_REFUSED",
  });
  await submit(waiting, { action: "book" }, { action: "mail", delayMs: 3_600_000 });
});

after(() => shop?.stop());

test("checkPending names the work that a version would strand", async () => {
  const unused = new Pool({ stream: assert.fail });
  const check = (schema, options) =>
    define("shop", undefined, unused)
      .action("charge", schema, assert.fail, { undo: assert.fail, ...options })
      .action("mail", schema, assert.fail)
      .checkPending();
  const assertProblems = (problems, ...wanted) => {
    assert.equal(problems.length, wanted.length, problems.join("\n"));
    wanted.forEach((text, i) => assert.match(problems[i], new RegExp(text)));
  };
  const undoSchema = z.object({ order: z.string() });
  const stricter = v1.extend({ currency: z.string() });

  assertProblems(await check(v1));
  assertProblems(await check(stricter), `^${stuck}/1: .*charge cannot decode 'currency'`, `^${waiting}/2: .*mail cannot decode`);
  assertProblems(await check(stricter, { undoSchema }), "mail cannot decode 'currency'");
  assertProblems(await check(undoSchema, { undoSchema }), "charge does not know 'discount'", "mail does not know 'discount'");
  assertProblems(await check(v1, { undo: undefined }), "lacks the undo of charge");
  assertProblems(await define().checkPending(), "lacks the action charge", "lacks the action mail");
});

test("checkPending fails if payloads are hidden", async (t) => {
  const hide = (_name, value) => (value?.payloads ? { ...value, payloads: undefined, results_omitted: true } : value);
  const proxy = await lossyProxy(
    shop.coordinator.url,
    () => false,
    (text) => JSON.stringify(JSON.parse(text), hide),
  );
  t.after(proxy.close);
  await assert.rejects(define("shop", proxy.url).checkPending(), { name: "UsageError", message: /read-data/ });
});

test("checkPending reads all pages, and skips a transaction that has ended", async (t) => {
  const pages = {
    "": { next_page_token: "a+b" },
    "a+b": { transactions: [{ id: "ended" }, { id: "open" }] },
  };
  const branches = [{ id: "1", service: "shop", action: "mail", when: "after_commit", state: "waiting", payloads: [{}] }];
  const node = await listen((request, response) => {
    const { pathname, searchParams } = new URL(request.url, node.url);
    const respond = (status, body) => response.writeHead(status, { "assent-cluster": "test" }).end(JSON.stringify(body));
    if (pathname.endsWith("/ended")) respond(404, { details: [{ domain: "assent", reason: "NOT_FOUND" }] });
    else if (pathname.endsWith("/open")) respond(200, { id: "open", state: "committed", branches });
    else respond(200, pages[searchParams.get("page_token")] ?? {});
  });
  t.after(node.close);
  assert.deepEqual(await define("shop", node.url).checkPending(), ["open/1: this version lacks the action mail"]);
});

test("the outcome of a key names the caller's identity", async (t) => {
  const outcome = { state: "no_record", known_since: "2026-01-01T00:00:00Z", identity: "shop" };
  const node = await listen((_request, response) =>
    response.writeHead(200, { "assent-cluster": "test" }).end(JSON.stringify(outcome)),
  );
  const assent = new Assent({ endpoints: node.url });
  t.after(() => assent.close());
  t.after(node.close);
  assert.equal((await assent.outcome("order/1")).identity, "shop");
  assert.equal((await shop.assent.outcome("order/1")).identity, undefined);
});

/** Each serves a participant, and returns its URL. */
const SERVERS = {
  async "node:http"(t, service) {
    const server = await listen(service.node);
    t.after(server.close);
    return server.url;
  },
  async Fastify(t, service) {
    const app = Fastify({ forceCloseConnections: true }).register(service.fastify);
    t.after(() => app.close());
    return app.listen({ host: "127.0.0.1", port: 0 });
  },
  async "the Fetch API"(t, service) {
    const server = await listen(async (request, response) => {
      const { method, headers } = request;
      const reply = await service.fetch(
        new Request(server.url + request.url, { method, headers, body: request, duplex: "half" }),
      );
      response.writeHead(reply.status, Object.fromEntries(reply.headers)).end(await reply.text());
    });
    t.after(server.close);
    return server.url;
  },
};

for (const [name, serve] of Object.entries(SERVERS)) {
  const start = async (t, handler) => {
    const service = participant("shop", fromPg(shop.pool), { url: "http://127.0.0.1:1", unsigned: true });
    t.after(() => service.close());
    service.externalAction("pay", v1, handler);
    return { service, url: `${await serve(t, service)}/actions/pay/do` };
  };

  test(`${name} sends the headers about fields`, async (t) => {
    const { url } = await start(t, () => {});
    const decline = { "assent-on-misfit": "decline" };
    const declined = await post(url, { order: "1", tip: 1 }, decline);
    assert.deepEqual([declined.status, declined.headers.get("connection")], [421, "close"]);
    assert.equal((await post(url, { order: "1" }, decline)).headers.get("assent-fields"), "checked");
    assert.equal((await post(url, { order: "1", tip: 1 })).headers.get("assent-dropped-fields"), "tip");
  });

  test(`with ${name}, close waits for running charges, and turns new ones away`, async (t) => {
    const [running, charged] = [gate(), gate()];
    const events = [];
    const { service, url } = await start(t, async ({ order }) => {
      if (order !== "slow") return;
      running.open();
      await charged;
      events.push("charged");
    });
    const slow = post(url, { order: "slow" });
    await running;
    const closed = service.close().then(() => events.push("closed"));
    await until(async () => (await post(url, { order: "late" })).status === 421);
    charged.open();
    await closed;
    assert.deepEqual(events, ["charged", "closed"]);
    assert.equal((await slow).status, 200);
  });
}

test("a decline over HTTP/2 has no header Connection", async (t) => {
  await using service = define().externalAction("pay", v1, assert.fail);
  const warnings = t.mock.method(process, "emitWarning");
  const { server, url } = await listen(service.node, createHttp2Server());
  const session = connect(url);
  t.after(() => session.close(() => server.close()));
  const request = session.request(headersOf({ ":method": "POST", ":path": "/actions/pay/do", "assent-on-misfit": "decline" }));
  const [headers] = await once(request.end('{"order":"1","tip":1}'), "response");
  assert.deepEqual([headers[":status"], (await json(request)).unknown_fields], [421, ["tip"]]);
  assert.equal(warnings.mock.callCount(), 0);
});

test("close waits for a charge only until its timeout", async (t) => {
  const running = gate();
  const service = define().externalAction("pay", v1, () => (running.open(), gate()), { timeoutMs: 1 });
  post(`${await SERVERS["node:http"](t, service)}/actions/pay/do`, { order: "1" }).catch(() => {});
  await running;
  await service.close();
});

test("slow charges do not starve other calls", async () => {
  const charges = Array.from({ length: 2 * shop.pool.options.max }, () =>
    shop.assent.submit([{ service: "shop", action: "pay", payload: { order: "1" } }]),
  );
  await until(() => provider.calls >= charges.length);
  await shop.assent.submit([{ service: "shop", action: "book", payload: { order: "2" } }]);
  provider.responds.open();
  await Promise.all(charges);
});

test("the fixture can share a coordinator, and drops its database", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const mail = await startParticipant(
    Pool,
    serverUrl("ASSENT_TEST_DSN"),
    (pool, options) => participant("mail", fromPg(pool), options).operation("send", mini.object({}), () => {}),
    { coordinator: shop.coordinator },
  );
  assert.match(warn.mock.calls[0].arguments[0], /the schemas of send have no JSON Schema/);
  const { rows } = await mail.pool.query("SELECT current_database() AS name");
  await mail.pool.query("BEGIN; PREPARE TRANSACTION 'left by a test'");
  await shop.assent.submit([{ service: "mail", payload: {} }]);
  await mail.stop();
  assert.equal((await shop.pool.query("SELECT FROM pg_database WHERE datname = $1", [rows[0].name])).rowCount, 0);
  await shop.assent.get(waiting);
});

test("the options of an action are checked", () => {
  for (const options of [{ timeoutMs: 0 }, { timeoutMs: "35s" }, { undoSchema: v1 }, { undoSchema: {}, undo() {} }])
    assert.throws(() => define().action("pay", v1, () => {}, options), { name: "UsageError" });
});

const PAY = { service: "bank", action: "pay", payload: {} };
const local = { service: "shop-db", transaction: (work) => work({}), execute: async () => {} };
const CALLS = {
  submit: (assent, options) => assent.submit([PAY], options),
  commit: (assent, options) => assent.commit(local, options, (_db, operations) => void operations.push(PAY)),
  reserveFirst: (assent, options) => assent.reserveFirst(local, [PAY], options, () => {}),
};

/** Returns a client of a node whose transactions have a timeout of 45 s, and take 40 s on the process's clock. */
async function withSlowCharge(t) {
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  t.mock.method(performance, "now", () => now() + skippedMs);
  const node = await listen(async (request, response) => {
    let body = { id: /[\da-f-]{36}/.exec(request.url)?.[0], state: request.url.endsWith("commit") ? "committed" : "aborted" };
    if (request.url === "/v1/transactions") {
      const { id, decided_by: decidedBy } = await json(request);
      const ready = decidedBy ? { mark: { sql: "SELECT" } } : { state: "committed" };
      body = { id, state: "preparing", timeout: "45s", ...(skippedMs === 40_000 && ready) };
      skippedMs = Math.min(skippedMs + 10_000, 40_000);
    }
    response.writeHead(200, { "assent-cluster": "test" }).end(JSON.stringify(body));
  });
  const assent = new Assent({ endpoints: node.url, failFast: true });
  t.after(() => assent.close());
  t.after(node.close);
  return assent;
}

for (const [name, call] of Object.entries(CALLS)) {
  test(`the default deadline of ${name} follows the transaction's timeout`, async (t) => {
    await call(await withSlowCharge(t), {});
  });

  test(`an explicit timeout of ${name} keeps its deadline`, async (t) => {
    await assert.rejects(call(await withSlowCharge(t), { timeoutMs: 10_000 }), /the last reported state is preparing/);
  });
}

const LONG = "1.234567890123456789";
/** Sends JSON text, because `JSON.stringify` cannot write a long decimal. */
const postText = (url, body, headers) => fetch(url, { method: "POST", headers: headersOf(headers), body });

test("a number that would be rounded is refused only before the decision", async () => {
  const seen = [];
  let url;
  const schema = z.object({ amount: z.number(), rates: z.record(z.string(), z.number()).optional() });
  const note = (...args) => void seen.push(args.find((arg) => arg?.amount).amount);
  await using bank = await startParticipant(
    Pool,
    serverUrl("ASSENT_TEST_DSN"),
    (pool, options) => {
      url = options.url;
      return participant("bank", fromPg(pool), options)
        .operation("credit", schema, note)
        .action("book", schema, note, { undo: note })
        .externalAction("pay", schema, note, { undo: note })
        .externalAction("mail", schema, note);
    },
    { coordinator: shop.coordinator },
  );
  const submit = async (...operations) => {
    const list = operations.map(
      ([action, payload]) => `{"service":"bank",${action ? `"action":"${action}",` : ""}"payload":${payload}}`,
    );
    const body = `{"wait":"completed","operations":[${list.join()}]}`;
    const headers = { "content-type": "application/json" };
    return (await fetch(`${bank.coordinator.url}/v1/transactions`, { method: "POST", headers, body })).json();
  };

  for (const action of [undefined, "book", "pay"]) {
    const { state, abort } = await submit([action, `{"amount":${LONG}}`]);
    assert.deepEqual([state, abort?.code], ["aborted", "INEXACT_NUMBER"], action);
    assert.match(JSON.stringify(abort), /'amount'.*string/);
    // Only the value counts, not its spelling.
    assert.equal((await submit([action, `{"amount":1.500000000000000000}`])).state, "committed");
  }
  const { abort } = await submit([undefined, `{"amount":1.5}`], [undefined, `{"amount":2,"rates":{"alice":${LONG}}}`]);
  assert.equal(abort.position, 1);
  assert.match(JSON.stringify(abort), /'rates\.\*'/, "the keys of a map are data");
  assert.deepEqual(seen.splice(0), [1.5, 1.5, 1.5, 1.5]);

  assert.equal((await submit(["mail", `{"amount":${LONG}}`])).state, "committed");
  await until(() => seen.length === 1);
  // An action with an undo can also run as a message.
  for (const action of ["mail", "pay"]) {
    const headers = { "assent-when": "after_commit", "assent-on-misfit": "decline" };
    const response = await postText(`${url}/actions/${action}/do`, `{"amount":${LONG}}`, headers);
    assert.deepEqual([response.status, response.headers.get("assent-dropped-fields")], [200, "amount"], action);
  }
  // An older version may have run the do.
  const undo = { "idempotency-key": `${newId()}/1/undo`, "assent-on-misfit": "refuse" };
  assert.equal((await postText(`${url}/actions/pay/undo`, `{"payload":{"amount":${LONG}},"result":null}`, undo)).status, 200);
  assert.deepEqual(seen, Array(4).fill(Number(LONG)));
});
