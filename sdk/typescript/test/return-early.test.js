// Local commits that return early. A scripted node stands in for the coordinator.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { promisify } from "node:util";
import { Assent } from "@assent-tx/sdk";
import { gate, listen, until } from "./support.js";

/** Starts a node whose checks end with `state` once `respond` is open. */
async function start(t, state, options = { returnEarly: true }) {
  const node = { respond: gate(), requested: new Set(), checked: new Set() };
  const server = await listen(async (request, response) => {
    let body = {};
    const [, id] = /([\da-f-]{36})\/commit$/.exec(request.url) ?? [];
    if (id) {
      node.requested.add(id);
      await node.respond;
      node.checked.add(id);
      body = { id, state };
    } else if (request.method === "POST") {
      body = { id: (await json(request)).id, state: "preparing", mark: { sql: "SELECT 1" } };
    }
    response.writeHead(200, { "assent-cluster": "test" }).end(JSON.stringify(body));
  });
  node.url = server.url;
  node.assent = new Assent({ endpoints: server.url, ...options });
  t.after(() => node.assent.close());
  t.after(server.close);
  node.order = (more, commit = () => {}) => {
    const local = { service: "shop-db", transaction: (work) => work().then(commit), execute: async () => {} };
    return node.assent.commit(local, { ...more }, (_db, operations) => {
      operations.push({ service: "bank", payload: 1 });
      return "placed";
    });
  };
  return node;
}

test("a call returns before its check, unless no slot is free", async (t) => {
  const node = await start(t, "committed");
  assert.deepEqual(await Promise.all(Array.from({ length: 64 }, () => node.order())), Array(64).fill("placed"));
  const checkedAtReturn = node.order().then(() => node.checked.size);
  await until(() => node.requested.size === 65);
  node.respond.open();
  assert.notEqual(await checkedAtReturn, 0);
  await node.assent.drain();

  node.respond = gate();
  await node.order();
  assert.equal(node.checked.size, 65);
  node.respond.open();
  await node.assent.drain();
});

test("neither the caller's signal nor close drops the request, and a lost commit is logged", async (t) => {
  const logged = t.mock.method(console, "error", () => {});
  const node = await start(t, "aborted");
  const caller = new AbortController();
  await node.order({ signal: caller.signal });
  caller.abort();
  node.assent.close();
  node.respond.open();
  await node.assent.drain();
  const errors = logged.mock.calls.map(({ arguments: [, error] }) => [error.name, error.id]);
  assert.deepEqual(errors, [["LocalCommitLost", ...node.checked]]);
});

test("a failed COMMIT waits for the check, and so does the default", async (t) => {
  const [early, patient] = [await start(t, "aborted"), await start(t, "aborted", {})];
  early.respond.open();
  patient.respond.open();
  await assert.rejects(
    early.order({}, () => Promise.reject(new Error("broken"))),
    /broken/,
  );
  assert.equal(early.checked.size, 1);
  await assert.rejects(patient.order(), { name: "LocalCommitLost" });
});

test("a program that ends sends its last request", async (t) => {
  const node = await start(t, "committed");
  node.respond.open();
  const program = `
    import { Assent } from "@assent-tx/sdk";
    const local = { service: "shop-db", transaction: (work) => work(), execute: async () => {} };
    const assent = new Assent({ endpoints: process.argv[1], returnEarly: true });
    await assent.commit(local, (_db, operations) => operations.push({ service: "bank", payload: 1 }));`;
  await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program, node.url], { cwd: import.meta.dirname });
  assert.equal(node.checked.size, 1);
});
