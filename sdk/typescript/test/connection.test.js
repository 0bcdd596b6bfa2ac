// The client against scripted nodes.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { Assent, newId } from "@assent-tx/sdk";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { listen, until } from "./support.js";

const directory = mkdtempSync(join(tmpdir(), "assent-test-"));
after(() => rmSync(directory, { recursive: true }));

/** Starts a node that reports every transaction as active, and records the headers of the last request for one. */
async function fakeNode(t, server) {
  const node = await listen((request, response) => {
    const id = request.url.split("/")[3];
    const wrong = (request.headers["assent-cluster"] ?? node.cluster) !== node.cluster;
    if (id) node.headers = request.headers;
    response.writeHead(wrong ? 421 : 200, { "assent-cluster": node.cluster }).end(JSON.stringify({ id, state: "active" }));
  }, server);
  t.after(node.close);
  return Object.assign(node, { cluster: "a".repeat(32) });
}

test("wrong settings fail in the constructor", () => {
  const tokenFile = join(directory, "public");
  writeFileSync(tokenFile, "token");
  chmodSync(tokenFile, 0o644);
  for (const [options, message] of [
    [{ endpoints: "localhost:7070" }, /is not a URL/],
    [{ endpoints: "http://user:secret@localhost" }, /"http:\/\/\*\*\*@localhost" is not a URL/],
    [{ endpoints: "http://assent.invalid", token: "token" }, /unencrypted/],
    [{ token: "token", tokenFile }, /only one/],
    [{ token: "two words" }, /one word/],
    [{ tokenFile }, /world-readable/],
    [{ certFile: "client.pem" }, /set together/],
  ]) {
    assert.throws(() => new Assent(options), { name: "UsageError", message });
  }
});

test("a token file is reloaded", async (t) => {
  const node = await fakeNode(t);
  const tokenFile = join(directory, "token");
  writeFileSync(tokenFile, "first\n", { mode: 0o600 });
  const assent = new Assent({ endpoints: node.url, tokenFile });
  await assent.get(newId());
  assert.equal(node.headers.authorization, "Bearer first");
  writeFileSync(tokenFile, "second\n");
  await until(async () => (await assent.get(newId())) && node.headers.authorization === "Bearer second");
});

test("files that cannot be reloaded are logged once, and their previous content is used", async (t) => {
  const secure = join(directory, "broken");
  execFileSync(process.env.ASSENT_BIN, ["secure", "init", secure, "--nodes", "n1=127.0.0.1"]);
  const names = ["peer-ca.pem", "peer.pem", "peer.key", "token"];
  const [caFile, certFile, keyFile, tokenFile] = names.map((name) => join(secure, "n1", name));
  writeFileSync(tokenFile, "first", { mode: 0o600 });
  const node = await fakeNode(t, createServer({ cert: readFileSync(certFile), key: readFileSync(keyFile) }));
  const assent = new Assent({ endpoints: `https://127.0.0.1:${node.port}`, caFile, certFile, keyFile, tokenFile });
  const warn = t.mock.method(console, "warn", () => {});
  let now = performance.now();
  t.mock.method(performance, "now", () => now);
  for (const file of [tokenFile, keyFile]) writeFileSync(file, "not valid");
  for (let i = 0; i < 3; i++) {
    now += 2000;
    await assent.get(newId());
  }
  const subjects = warn.mock.calls.map((call) => /cannot reload (.*?),/.exec(call.arguments[0])[1]);
  assert.deepEqual(subjects.toSorted(), ["the TLS files", "the token"]);
  assert.equal(node.headers.authorization, "Bearer first");
});

test("TLS verifies the node, and presents the client's certificate", async (t) => {
  const secure = join(directory, "secure");
  execFileSync(process.env.ASSENT_BIN, ["secure", "init", secure, "--nodes", "n1=127.0.0.1"]);
  const [caFile, certFile, keyFile] = ["peer-ca.pem", "peer.pem", "peer.key"].map((name) => join(secure, "n1", name));
  const [ca, cert, key] = [caFile, certFile, keyFile].map((file) => readFileSync(file));
  const server = createServer({ ca, cert, key, requestCert: true });
  const endpoints = `https://127.0.0.1:${(await fakeNode(t, server)).port}`;
  assert.equal((await new Assent({ endpoints, caFile, certFile, keyFile }).get(newId())).state, "active");

  const failed = new AbortController();
  server.on("tlsClientError", () => failed.abort());
  await assert.rejects(new Assent({ endpoints, certFile, keyFile }).get(newId(), { signal: failed.signal }), {
    name: "Rejected",
    reason: "CANCELED",
  });
});

test("only valid trace headers are sent", async (t) => {
  const node = await fakeNode(t);
  const traceparent = `00-${"1".repeat(32)}-${"2".repeat(16)}-01`;
  await new Assent({
    endpoints: node.url,
    trace: (headers) => Object.assign(headers, { traceparent, tracestate: "a\nb", baggage: "user=1" }),
  }).get(newId());
  assert.deepEqual(
    [node.headers.traceparent, node.headers.tracestate, node.headers.baggage],
    [traceparent, undefined, undefined],
  );
});

test("only new calls follow the endpoints to another cluster", async (t) => {
  const node = await fakeNode(t);
  const assent = new Assent({ endpoints: node.url });
  await assent.get(newId());
  node.cluster = "b".repeat(32);
  await assert.rejects(assent.get(newId()), { name: "Rejected", reason: "WRONG_CLUSTER" });
  await assent.get(newId());
  assert.equal(node.headers["assent-cluster"], node.cluster);
});

test("a submission that was never sent is rejected, not unknown", async (t) => {
  const node = await fakeNode(t);
  const assent = new Assent({ endpoints: node.url });
  await assert.rejects(assent.submit([{ service: "bank", payload: 1 }], { signal: AbortSignal.abort() }), {
    name: "Rejected",
    reason: "CANCELED",
  });
  assert.equal(node.headers, undefined);
});

test("the fixture explains a missing binary", async () => {
  await assert.rejects(startCoordinator({ binary: join(directory, "missing") }), /ENOENT.*ASSENT_BIN/);
});
