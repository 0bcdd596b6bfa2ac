import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { Pool } from "pg";

/** Creates a database on the server in ASSENT_TEST_DSN. Stop its other users before `drop`. */
export async function createDatabase(schema, poolOptions) {
  const admin = new Pool({ connectionString: process.env.ASSENT_TEST_DSN, max: 1 });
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

export async function until(condition) {
  for (const deadline = performance.now() + 60_000; !(await condition()); await sleep(25)) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${condition}`);
  }
}
