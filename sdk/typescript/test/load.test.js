// The client against scripted nodes that are overloaded, slow or frozen.
import assert from "node:assert/strict";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { Assent } from "@assent-tx/sdk";
import { listen, until } from "./support.js";

/** Starts a node that records the services of submissions. `respond` returns a status and a body, or nothing to hang. */
async function scriptedNode(t, respond) {
  const node = await listen(async (request, response) => {
    node.paths.push(request.url);
    if (node.frozen) return;
    response.setHeader("assent-cluster", "c");
    if (request.method === "GET") return void response.end("{}");
    const { id, operations } = await json(request);
    node.seen.push(operations[0].service);
    const reply = respond(id, operations[0].service);
    if (reply) response.writeHead(reply[0]).end(JSON.stringify(reply[1]));
  });
  t.after(node.close);
  return Object.assign(node, { seen: [], paths: [], frozen: false });
}

const committed = (id) => [200, { id, state: "committed" }];
const submit = (assent, service, signal) =>
  assent.submit([{ service, payload: 1 }], { signal, timeoutMs: 600_000 }).then(
    (t) => t.state,
    (error) => error.reason ?? error.name,
  );

test("a flood spends only the retries of its own service", async (t) => {
  const known = new Set();
  const node = await scriptedNode(t, (id, service) => {
    if (service === "quiet" && known.has(id)) return committed(id);
    known.add(id);
    const retryDelay = service === "busy" ? "300s" : "0.100s";
    return [429, { details: [{ domain: "assent", reason: "OVERLOADED", metadata: { service } }, { retryDelay }] }];
  });
  const assent = new Assent({ endpoints: node.url });
  const callers = Array.from({ length: 200 }, () => new AbortController());
  t.after(() => callers.forEach((caller) => caller.abort()));
  // A request that times out spends no retry, so only a few are in flight at a time.
  const outcomes = [];
  for (let sent = 0; sent < callers.length && outcomes.length === 0; sent += 10) {
    for (const { signal } of callers.slice(sent, sent + 10)) {
      void submit(assent, "busy", signal).then((outcome) => outcomes.push(outcome));
    }
    await until(() => known.size === sent + 10);
  }
  await until(() => outcomes.length > 0);
  assert.equal(outcomes[0], "OVERLOADED");
  assert.ok(known.size > 100);
  const others = await Promise.all(Array.from({ length: 20 }, () => submit(assent, "quiet")));
  assert.deepEqual(new Set(others), new Set(["committed"]));
});

test("short calls leave a frozen node, and a wait for a lock does not lead to one", async (t) => {
  let waits = 1;
  const respond = (id, service) => {
    if (service === "locked") return undefined;
    if (service === "waiting" && waits-- > 0) return [504, { details: [{ domain: "assent", reason: "OUTCOME_UNKNOWN" }] }];
    return committed(id);
  };
  const nodes = [await scriptedNode(t, respond), await scriptedNode(t, respond)];
  const assent = new Assent({ endpoints: nodes.map((node) => node.url) });
  await submit(assent, "bank");
  const [used, spare] = nodes.toSorted((a, b) => b.seen.length - a.seen.length);
  spare.frozen = true;
  await submit(assent, "waiting");
  await submit(assent, "locked", AbortSignal.timeout(200));
  assert.equal(await submit(assent, "bank"), "committed");
  assert.ok(!spare.paths.includes("/v1/transactions"));

  spare.frozen = false;
  used.frozen = true;
  await until(async () => (await submit(assent, "bank", AbortSignal.timeout(200))) === "committed");
});
