// Aborts and cancellations. The transactions' timeouts are longer than the tests', so no test can pass by waiting for one.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Assent } from "@assent-tx/sdk";
import { fromDrizzle } from "@assent-tx/sdk/drizzle";
import { fromPg } from "@assent-tx/sdk/pg";
import { AssentPrismaPg, fromPrisma } from "@assent-tx/sdk/prisma";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { drizzle } from "drizzle-orm/node-postgres";
import oldest from "pg-oldest";
import { library } from "./library/app.js";
import { PrismaClient } from "./prisma/dist/generated/prisma/client.js";
import { cleanupsOf, createDatabase, gate, listen, lossyProxy, until } from "./support.js";

const LONG = { timeoutMs: 600_000, idleTimeoutMs: 600_000 };
const timeout = 240_000;
const service = "library-db";
let coordinator, shop, oldestPool;

before(async () => {
  shop = await createDatabase(
    `CREATE TABLE books AS SELECT 1 AS id, 0 AS lent, 0 AS views; CREATE TABLE readers AS SELECT 1 AS id, 0 AS borrowed;
    CREATE TABLE loans (id int, book int, reader int); CREATE TABLE notices (loan int)`,
  );
  oldestPool = new oldest.Pool({ connectionString: shop.dsn });
  coordinator = await startCoordinator();
  await coordinator.startAgent(service, shop.dsn);
});

after(async () => {
  await coordinator.stop();
  await oldestPool.end();
  await shop.drop();
});

const adapters = {
  pg: { open: () => fromPg(shop.pool, { service }), execute: (db, sql) => db.query(sql) },
  "the oldest pg": { open: () => fromPg(oldestPool, { service }), execute: (db, sql) => db.query(sql) },
  Drizzle: {
    open: () => fromDrizzle(drizzle(shop.pool), { service }),
    execute: (db, sql) => db.transaction((inner) => inner.execute(sql)),
  },
  Prisma: {
    open() {
      const adapter = new AssentPrismaPg(shop.pool);
      return fromPrisma(new PrismaClient({ adapter }), adapter, { service });
    },
    execute: (db, sql) => db.$executeRawUnsafe(sql),
  },
};

function connect(t, adapter = adapters.pg) {
  const assent = new Assent({ endpoints: coordinator.url, own: adapter.open() });
  t.after(() => assent.close());
  return assent;
}

const own = () => ({ ...LONG, locks: [randomUUID()] });
const slowQuery = (id) => `SELECT pg_sleep(600) -- ${id}`;
const sleeping = (id) => until(() => shop.value("SELECT true FROM pg_stat_activity WHERE query = $1", slowQuery(id)));
const released = (assent, id) => until(async () => (await assent.get(id)).state === "aborted");

void describe("an abort", { concurrency: 7, timeout }, () => {
  for (const [name, adapter] of Object.entries(adapters)) {
    for (const kind of ["an own branch", "a join"]) {
      test(`cancels the statement of ${kind} with ${name}`, async (t) => {
        const assent = connect(t, adapter);
        const began = gate();
        function work(db, tx) {
          began.open(tx.id);
          return adapter.execute(db, slowQuery(tx.id));
        }
        const call =
          kind === "a join"
            ? assent.run(LONG, (tx) => assent.join(tx.headers(), own(), work))
            : assent.run(own(), (tx) => work(tx.db, tx));
        const id = await began;
        await Promise.all([assert.rejects(call, { name: "Aborted", id }), sleeping(id).then(() => assent.rollback(id))]);
        await released(assent, id);
      });
    }
  }

  test("by the timeout ends a call that has the signal", async (t) => {
    const call = connect(t).run({ timeoutMs: 200, tries: 1 }, ({ signal }) => sleep(600_000, undefined, { signal }));
    await assert.rejects(call, { name: "Aborted", reason: /TIMEOUT/ });
  });

  for (const by of ["an operator", "the caller"]) {
    test(`by ${by} frees the keys of a function that ignores the signal`, async (t) => {
      const assent = connect(t);
      const caller = new AbortController();
      const name = by === "the caller" ? "AbortError" : "Aborted";
      const call = assent.run({ ...own(), signal: caller.signal }, async (tx) => {
        if (by === "the caller") caller.abort();
        else await assent.rollback(tx.id);
        await released(assent, tx.id);
        await tx.db.query("SELECT");
        assert.fail("the statement was sent");
      });
      await assert.rejects(call, { name });
    });
  }

  test("by the function's error cancels the statement that it left running", async (t) => {
    const assent = connect(t);
    const call = assent.run(own(), ({ db, id }) =>
      Promise.all([db.query(slowQuery(id)), sleeping(id).then(() => Promise.reject(new Error(id)))]),
    );
    await released(assent, await call.catch((error) => error.message));
  });

  test("by pg's query_timeout cancels the statement", async (t) => {
    const assent = connect(t);
    const call = assent.run(own(), async ({ db, id }) => {
      await Promise.all([assert.rejects(db.query({ text: slowQuery(id), query_timeout: 1 }), /timeout/), sleeping(id)]);
      throw new Error(id);
    });
    await released(assent, await call.catch((error) => error.message));
  });

  test("does not replace the error that the function makes of it", async (t) => {
    const assent = connect(t);
    const call = assent.run(own(), async (tx) => {
      await assent.rollback(tx.id);
      await tx
        .lock([{ service, key: "a" }])
        .catch((cause) => Promise.reject(Object.assign(new RangeError("sold out", { cause }), { name: "OrderCanceledError" })));
    });
    await assert.rejects(call, RangeError);
  });

  for (const adapter of ["drizzle", "prisma"]) {
    test(`does not end the process through a query that is not awaited yet, with ${adapter}`, async () => {
      const program = fileURLToPath(new URL("programs/late-await.js", import.meta.url));
      const env = { DATABASE_URL: shop.dsn, ASSENT_URL: coordinator.url };
      const exited = promisify(execFile)(process.execPath, [program, adapter, service], { env });
      await assert.rejects(exited, { stdout: "AbortError\nRangeError\n", stderr: /Error: unrelated/ });
    });
  }

  test("by a conflict stops the function, and runs it again", async (t) => {
    const assent = connect(t);
    const [began, locked] = [gate(), gate()];
    const older = assent.run(LONG, async (tx) => {
      await tx.lock([{ service, key: "first" }]);
      began.open();
      await locked;
      await tx.lock([{ service, key: "second" }]);
    });
    await began;
    let tries = 0;
    await assent.run({ ...LONG, locks: ["second"] }, async (tx) => {
      if (++tries > 1) return tx.signal.throwIfAborted();
      locked.open();
      await Promise.allSettled([tx.db.query(slowQuery(tx.id)), tx.lock([{ service, key: "first" }])]);
    });
    await older;
    assert.equal(tries, 2);
  });
});

test("a loan that is canceled at any step commits once when it is retried", { timeout }, async (t) => {
  const defer = cleanupsOf(t);
  const canceledAt = [];
  let reader;
  let stepsLeft = 0;
  const node = await lossyProxy(coordinator.url, (step) => {
    if (--stepsLeft !== 0) return false;
    canceledAt.push(step);
    reader.abort();
    return true;
  });
  const { server, url, close } = await listen();
  const { app, desk } = await library({ dsn: shop.dsn, url, endpoints: node.url, timeouts: LONG });
  defer(node.close, close, () => app.close());
  server.on("request", app.routing);
  await desk.register();

  let id = 0;
  async function borrow(signal) {
    const body = JSON.stringify({ id, book: 1, reader: 1 });
    return (
      await fetch(`${url}/loans`, { method: "POST", headers: { "content-type": "application/json" }, body, signal })
    ).json();
  }
  async function borrowTwice(interfere) {
    id++;
    reader = new AbortController();
    const first = borrow(reader.signal).catch((error) => assert.equal(error.name, "AbortError"));
    await interfere();
    await first;
    stepsLeft = 0;
    assert.deepEqual(await borrow(t.signal), { outcome: "lent" });
  }

  while (canceledAt.length === id) await borrowTwice(() => (stepsLeft = id));
  assert.deepEqual(new Set(canceledAt), new Set(["begin", "operations", "commit"]));
  for (const table of ["books", "loans"]) {
    const blocked = () =>
      shop.value(
        "SELECT true FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE datname = current_database() AND relation = $1::regclass AND NOT granted",
        table,
      );
    const blocker = await shop.pool.connect();
    defer(() => blocker.release(true));
    await blocker.query(`BEGIN; LOCK ${table} IN SHARE MODE`);
    await borrowTwice(async () => {
      await until(blocked);
      reader.abort();
      await until(async () => !(await blocked()));
      await blocker.query("ROLLBACK");
    });
  }

  await until(async () => (await shop.prepared()).length === 0 && (await shop.value("SELECT count(*) FROM notices")) >= id);
  const audit = `SELECT ARRAY[lent, borrowed, (SELECT count(*) FROM loans), (SELECT count(DISTINCT id) FROM loans),
    (SELECT count(*) FROM notices)]::int[] FROM books, readers`;
  assert.deepEqual(await shop.value(audit), [id, id, id, id, id]);
});
