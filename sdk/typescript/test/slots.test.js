// The bound on calls that have reserved and lack a connection. A scripted node stands in for the coordinator, and a queue
// for the pool. Time passes only when a test advances it, so a busy machine does not make a response look slow.
import assert from "node:assert/strict";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Assent, newId } from "@assent-tx/sdk";
import { gate, listen } from "./support.js";

const SLOW_MS = 250;
const numbers = (count) => Array.from({ length: count }, (_, n) => n);

/** Polls without a timer. */
async function until(condition) {
  for (const deadline = Date.now() + 60_000; !condition(); await nextTurn()) {
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${condition}`);
  }
}

/**
 * Starts a node that refuses the service "closed", responds for the service "hung" once `recovered` is open, and
 * commits once `checked` is. The pool has one connection, and lends it once `pool` is open.
 */
async function start(t, options) {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const node = { submitted: [], rolledBack: 0, recovered: gate(), pool: gate(), waiting: 0, begun: 0, ended: 0, peak: 0 };
  let now = 0;
  t.mock.method(performance, "now", () => now);
  node.advance = (ms) => {
    now += ms;
    t.mock.timers.tick(ms);
  };
  /** Makes a round trip, in which a call that is due would have been sent. */
  node.settle = () => node.assent.get(newId());
  const server = await listen(async (request, response) => {
    const [, id, route] = /([\da-f-]{36})\/?(\w*)$/.exec(request.url) ?? [];
    let body = { id, state: route === "commit" ? "committed" : "aborted" };
    if (route === "commit") await node.checked;
    else if (route === "rollback") node.rolledBack++;
    else if (request.method === "POST") body = await submit(await json(request));
    response.writeHead(200, { "assent-cluster": "test" }).end(JSON.stringify(body));
  });
  async function submit({ id, operations: [{ service, payload }] }) {
    node.peak = Math.max(node.peak, node.submitted.push(payload) - node.begun);
    if (service === "hung") await node.recovered;
    if (service === "held") return node.conflict({ id, state: "aborted", abort: { reason: "LOCK_TIMEOUT", retry: true } });
    return service === "closed"
      ? { id, state: "aborted" }
      : { id, state: "preparing", idle_timeout: "10m0s", ...node.times, mark: { sql: "SELECT 1" } };
  }
  node.assent = new Assent({ endpoints: server.url, ...options });
  t.after(() => node.assent.close());
  t.after(server.close);

  let queue = node.pool;
  function transaction(work) {
    node.waiting++;
    const ended = queue.then(() => (node.waiting--, node.begun++, work())).finally(() => node.ended++);
    queue = ended.catch(() => {});
    return ended;
  }
  node.order = (payload, { service = "bank", local, ...more } = {}) =>
    node.assent.reserveFirst(
      { service: "shop-db", transaction, execute: () => nextTurn(), ...local },
      [{ service, payload }],
      { timeoutMs: 600_000, ...more },
      () => payload,
    );
  return node;
}

test("a burst never reserves more than the limit, and commits everything", async (t) => {
  const node = await start(t, { reserveFirstLimit: 8 });
  const orders = Promise.all(numbers(60).map((n) => node.order(n)));
  await until(() => node.waiting === 8);
  node.pool.open();
  assert.deepEqual(await orders, numbers(60));
  assert.equal(node.peak, 8);
});

test("free slots go alternately to the oldest and the newest caller", async (t) => {
  const node = await start(t, { reserveFirstLimit: 1 });
  node.pool.open();
  await Promise.all(numbers(6).map((n) => node.order(n)));
  assert.deepEqual(node.submitted, [0, 1, 5, 2, 4, 3]);
});

test("calls for a hung service do not hold up others", async (t) => {
  const node = await start(t, { reserveFirstLimit: 2 });
  node.pool.open();
  const hung = Promise.all(numbers(20).map((n) => node.order(n, { service: "hung" })));
  const healthy = node.order("healthy");
  await until(() => node.submitted.length === 2);
  node.advance(SLOW_MS);
  assert.equal(await healthy, "healthy");
  node.recovered.open();
  await hung;
});

test("without any mark, only probes are submitted, and a new call still gets its turn", async (t) => {
  const node = await start(t, { reserveFirstLimit: 2 });
  node.pool.open();
  await node.order("earlier"); // is no evidence that calls get through later
  const hung = Promise.all(numbers(40).map((n) => node.order(n, { service: "hung" })));
  for (const submitted of [3, 4, 5, 6]) {
    if (submitted > 3) node.advance(SLOW_MS);
    await until(() => node.submitted.length >= submitted);
    await node.settle();
    assert.equal(node.submitted.length, submitted);
  }
  const healthy = node.order("healthy");
  await node.settle();
  node.advance(SLOW_MS);
  await healthy;
  node.recovered.open();
  await hung;
});

test("a coordinator that is slow for all calls is not flooded", async (t) => {
  const node = await start(t, { reserveFirstLimit: 4 });
  node.pool.open();
  const first = node.order("first", { service: "hung" });
  await until(() => node.submitted.length === 1);
  node.advance(2 * SLOW_MS);
  node.recovered.open();
  await first;

  node.recovered = gate();
  const burst = Promise.all(numbers(20).map((n) => node.order(n, { service: "hung" })));
  await until(() => node.submitted.length === 1 + 4);
  node.advance(SLOW_MS);
  await until(() => node.submitted.length > 1 + 4);
  await node.settle();
  assert.equal(node.submitted.length, 1 + 4 + 1); // one more call probes
  node.recovered.open();
  await burst;
});

test("calls that a quick one has overtaken all free their slots", async (t) => {
  const node = await start(t, { reserveFirstLimit: 3 });
  node.pool.open();
  const hung = [];
  for (let round = 1; round <= 6; round++) {
    hung.push(...numbers(2).map((n) => node.order(n, { service: "hung" })));
    await node.order("quick");
    await until(() => node.submitted.length === 3 * round);
    node.advance(SLOW_MS + 1);
  }
  node.recovered.open();
  await Promise.all(hung);
});

test("a slow pool lowers the limit until it recovers", async (t) => {
  const node = await start(t, { reserveFirstLimit: 8 });
  const waiting = [];
  const transaction = (work) => new Promise((resolve) => waiting.push(() => resolve(work())));
  const orders = Promise.all(numbers(30).map((n) => node.order(n, { local: { transaction } })));
  // At first, two calls are served in a quarter of the idle timeout.
  for (const [round, expected] of [8, 2, 4, 8, 8].entries()) {
    await until(() => waiting.length >= expected);
    await node.settle();
    assert.equal(waiting.length, expected);
    if (round === 0) node.advance(440_000);
    for (const serve of waiting.splice(0)) serve();
  }
  await orders;
});

test("a slow call counts again once it has its response", async (t) => {
  const node = await start(t, { reserveFirstLimit: 1 });
  const slow = node.order("slow", { service: "hung" });
  await until(() => node.submitted.length === 1);
  node.advance(SLOW_MS);
  node.recovered.open();
  await until(() => node.waiting === 1);

  const late = node.order("late", { timeoutMs: 1000 });
  node.advance(11_000); // a call's deadline is 10 seconds after its timeout
  await assert.rejects(late, { reason: "OVERLOADED", message: /nothing was submitted.*reserveFirstLimit/ });
  await assert.rejects(late, ({ details }) => details.cause === "reserve_first_limit");
  assert.equal(await node.order("other", { local: { service: "other-db", transaction: (work) => work() } }), "other");
  node.pool.open();
  await slow;
  assert.deepEqual(node.submitted, ["slow", "other"]);
});

// Both allow 400 seconds.
for (const [name, times] of Object.entries({
  "the idle timeout": { idle_timeout: "6m40s" },
  "what is left of the timeout": { timeout: "10m0s", began_at: "2026-01-01T00:00:00.000Z", ready_at: "2026-01-01T00:03:20.000Z" },
})) {
  test(`the wait for a connection ends after three quarters of ${name}`, async (t) => {
    const node = await start(t, { reserveFirstLimit: 1 });
    node.times = times;
    const expired = assert.rejects(node.order("expired"), { name: "Aborted", reason: "NO_CONNECTION", retry: true });
    await until(() => node.waiting === 1);
    const next = node.order("next");
    node.advance(240_000);
    await node.settle();
    assert.deepEqual([node.rolledBack, node.submitted], [0, ["expired"]]);
    node.advance(60_000);
    await expired;
    assert.equal(node.rolledBack, 1);
    node.pool.open();
    assert.equal(await next, "next");
    assert.equal(node.ended, 2);
  });
}

test("no failure keeps its slot", async (t) => {
  const node = await start(t, { reserveFirstLimit: 1 });
  const caller = new AbortController();
  const canceled = ["waits for the pool", "waits for a slot"].map((name) => node.order(name, { signal: caller.signal }));
  await until(() => node.waiting === 1);
  caller.abort(new RangeError());
  await Promise.all(canceled.map((call) => assert.rejects(call, RangeError)));
  node.pool.open();
  await assert.rejects(node.order("refused", { service: "closed" }), { name: "Aborted" });
  await assert.rejects(node.order("no database", { local: { transaction: () => Promise.reject(new RangeError()) } }), RangeError);
  await assert.rejects(node.order("no statement", { local: { execute: () => Promise.reject(new RangeError()) } }), RangeError);
  await node.order("last");
  assert.deepEqual(node.submitted, ["waits for the pool", "refused", "no database", "no statement", "last"]);
});

test("operations are sent as they were at the call", async (t) => {
  const node = await start(t, { reserveFirstLimit: 1 });
  node.pool.open();
  const reused = {};
  await Promise.all(numbers(2).map((n) => node.order(Object.assign(reused, { n }))));
  assert.deepEqual(node.submitted, [{ n: 0 }, { n: 1 }]);
});

test("the connection and the slot are free before the commit request ends", async (t) => {
  const node = await start(t, { reserveFirstLimit: 1 });
  node.checked = gate();
  node.pool.open();
  const orders = Promise.all(numbers(2).map((n) => node.order(n)));
  await until(() => node.ended === 2);
  node.checked.open();
  assert.deepEqual(await orders, [0, 1]);
});

test("a call that returns early does not wait for the commit request", async (t) => {
  const node = await start(t, { returnEarly: true });
  node.checked = gate();
  node.pool.open();
  assert.equal(await node.order("early"), "early");
  node.assent.close();
  node.checked.open();
  await node.assent.drain();
});

test("calls with a quarter of their deadline left get slots last, newest first", async (t) => {
  const node = await start(t, { reserveFirstLimit: 1 });
  const first = node.order("first");
  await until(() => node.waiting === 1);
  const timeouts = { "older late": 10_000, "in time": 11_000, "newer late": 10_000 };
  const orders = Object.entries(timeouts).map(([name, timeoutMs]) => node.order(name, { timeoutMs }));
  node.advance(15_000); // of 20 and 21 seconds
  node.pool.open();
  await Promise.all([first, ...orders]);
  assert.deepEqual(node.submitted, ["first", "in time", "newer late", "older late"]);
});

for (const [name, waits] of Object.entries({
  "begins no retry in its last quarter": [8000, 8000],
  "ends a retry": [8000, 12_000],
})) {
  test(`the one deadline of a call ${name}, and the conflict is reported`, async (t) => {
    const node = await start(t);
    t.mock.timers.reset(); // only the clock is scripted
    let now = 0;
    performance.now.mock.mockImplementation(() => now);
    node.conflict = (aborted) => {
      now += waits[node.submitted.length - 1] ?? 0;
      return now === 20_000 && node.submitted.length === 2 ? { id: aborted.id, state: "preparing" } : aborted;
    };
    await assert.rejects(node.order(1, { service: "held", timeoutMs: 10_000 }), { reason: "LOCK_TIMEOUT" });
    assert.equal(node.submitted.length, 2);
  });
}

test("canceled calls say so, and do not add up to an outage", async (t) => {
  const node = await start(t, { failFast: true });
  node.pool.open();
  for (const n of numbers(7)) {
    const caller = new AbortController();
    const canceled = assert.rejects(node.order(n, { service: "hung", signal: caller.signal }), { reason: "CANCELED" });
    await Promise.race([until(() => node.submitted.includes(n)), canceled]);
    node.advance(1000);
    caller.abort();
    await canceled;
  }
  assert.equal(await node.order("healthy"), "healthy");
});

test("a late call whose deadline ends its submission does not blame the coordinator", async (t) => {
  const node = await start(t, { reserveFirstLimit: 1 });
  const first = node.order("first");
  await until(() => node.waiting === 1);
  const late = assert.rejects(node.order("late", { service: "hung", timeoutMs: 10_000 }), { reason: "CLIENT_ROLLBACK" });
  node.advance(19_900);
  node.pool.open();
  await first;
  await until(() => node.submitted.includes("late"));
  node.advance(100);
  let hasEnded = false;
  await Promise.all([late.finally(() => (hasEnded = true)), until(() => (node.advance(0), hasEnded))]);
});
