import { execFile } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Pool } from "pg";

/** Returns the URL in a variable. Without one, pg would connect to whichever server has the default port. */
export function serverUrl(variable) {
  if (!process.env[variable]) throw new Error(`${variable} is not set: run make test-sdks`);
  return process.env[variable];
}

/**
 * Returns pairs of a server and one of its ORMs. Only `make test-matrix` gets them all. Otherwise each ORM occurs once,
 * and the servers take turns.
 */
export function matrix(ormsByServer) {
  const all = Object.entries(ormsByServer).flatMap(([server, orms]) => orms.map((orm) => [server, orm]));
  if (process.env.ASSENT_TEST_MATRIX === "whole") return all;
  return [...new Set(all.map(([, orm]) => orm))].map((orm, turn) => {
    const pairs = all.filter((pair) => pair[1] === orm);
    return pairs[turn % pairs.length];
  });
}

/** Creates a database on the server in ASSENT_TEST_DSN. Stop its other users before `drop`. */
export async function createDatabase(schema, poolOptions) {
  const admin = new Pool({ connectionString: serverUrl("ASSENT_TEST_DSN"), max: 1 });
  const name = `typescript_${randomUUID().slice(0, 8)}`;
  await admin.query(`CREATE DATABASE ${name}`);
  const url = new URL(process.env.ASSENT_TEST_DSN);
  url.pathname = name;
  const pool = new Pool({ connectionString: url.href, ...poolOptions }).on("error", () => {});
  await pool.query(schema);
  const value = async (sql, ...values) => (await pool.query({ text: sql, values, rowMode: "array" })).rows[0]?.[0];
  const prepared = async () => (await pool.query("SELECT gid FROM pg_prepared_xacts WHERE database = $1", [name])).rows;
  async function drop() {
    for (const { gid } of await prepared()) await pool.query(`ROLLBACK PREPARED '${gid}'`);
    await pool.end();
    await admin.query(`DROP DATABASE ${name} WITH (FORCE)`);
    await admin.end();
  }
  return { dsn: url.href, pool, value, prepared, drop };
}

/**
 * Serves on a free port of the loopback interface. The port is outside the ephemeral range, so no other socket is
 * assigned it after `close`, while a coordinator may still call it.
 */
export async function listen(handler, server = createServer()) {
  if (handler) server.on("request", handler);
  for (let attempts = 100; !server.listening; attempts--) {
    await once(server.listen(randomInt(11_000, 12_000), "127.0.0.1"), "listening").catch((error) => {
      if (error.code !== "EADDRINUSE" || attempts === 0) throw error;
    });
  }
  const { port } = server.address();
  return { server, port, url: `http://127.0.0.1:${port}`, close: () => server.close().closeAllConnections() };
}

/**
 * Forwards requests to the coordinator. It drops a transaction's request, or its response, if `drops` returns true.
 * Each response's text passes through `edit`.
 */
export function lossyProxy(url, drops, edit = (text) => text) {
  return listen(async (request, response) => {
    const step = /transactions$|begin$|operations$|commit$/.exec(request.url)?.[0];
    try {
      const body = await buffer(request);
      if (step && drops(step)) return;
      const { method } = request;
      const headers = { "content-type": "application/json" };
      const reply = await fetch(url + request.url, { method, headers, ...(body.length > 0 && { body }) });
      const text = await reply.text();
      if (step && drops(step)) return;
      response.writeHead(reply.status, { "assent-cluster": reply.headers.get("assent-cluster") }).end(edit(text));
    } catch (error) {
      response.destroy(error);
    }
  });
}

/** Forwards requests to the coordinator, and omits all results, as a new leader does with large ones. */
export function omittingProxy(url) {
  const omit = (_name, value) => (value?.results ? { ...value, results: undefined, results_omitted: true } : value);
  return lossyProxy(
    url,
    () => false,
    (text) => JSON.stringify(JSON.parse(text), omit),
  );
}

/** Returns a function that registers a cleanup. Unlike the hooks of `t.after`, these run in reverse order. */
export function cleanupsOf(t) {
  const cleanups = [];
  t.after(async () => {
    for (const cleanup of cleanups.toReversed()) await cleanup();
  });
  return (...added) => cleanups.push(...added);
}

/** Runs a development dependency's command in a subdirectory of the tests. */
export async function tool(directory, [name, ...args], variables) {
  const at = (path) => fileURLToPath(new URL(path, import.meta.url));
  const options = { cwd: at(directory), env: { ...process.env, ...variables }, timeout: 300_000 };
  await promisify(execFile)(at(`../node_modules/.bin/${name}`), args, options).catch((error) => {
    throw new Error(error.message + error.stdout);
  });
}

/** Returns a promise, with a method that resolves it. */
export function gate() {
  let open;
  const opened = new Promise((resolve) => (open = resolve));
  return Object.assign(opened, { open });
}

export async function until(condition) {
  for (const deadline = performance.now() + 60_000; !(await condition()); await sleep(25)) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${condition}`);
  }
}
