// What the conformance suites cannot see of Prisma: its defaults, its lazy queries, its extensions and its errors.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, afterEach, before, test } from "node:test";
import { Assent, localPrisma, participant } from "@assent-tx/sdk";
import { AssentPrismaPg, assentTables, fromPrisma } from "@assent-tx/sdk/prisma";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { PrismaPg } from "@prisma/adapter-pg";
import oldest from "pg-oldest";
import { z } from "zod";
import { Prisma, PrismaClient } from "./prisma/dist/generated/prisma/client.js";
import { createDatabase, gate, listen, until } from "./support.js";

let shop, coordinator, server, service, adapter, prisma;
const undone = gate();

const misuse = (message) => ({ name: "UsageError", message });
const create = (db, id) => db.order.create({ data: { id, price: 1 } });

async function run(work, client = prisma, options) {
  const assent = new Assent({ endpoints: coordinator.url, own: fromPrisma(client, adapter, { service: "shop-db", ...options }) });
  return assent.run({ locks: [randomUUID()] }, (tx) => work(tx.db, tx)).finally(() => assent.close());
}

/** Deletes the committed orders, and returns their ids. */
async function takeOrders() {
  await until(async () => (await shop.prepared()).length === 0);
  return shop.value("WITH taken AS (DELETE FROM orders RETURNING id) SELECT ARRAY(SELECT id FROM taken ORDER BY 1)");
}

before(async () => {
  shop = await createDatabase(`CREATE TABLE orders (id text PRIMARY KEY, price int NOT NULL);
    CREATE TABLE lines (serial bigint PRIMARY KEY, weight numeric, order_id text REFERENCES orders ON DELETE CASCADE)`);
  coordinator = await startCoordinator();
  await coordinator.startAgent("shop-db", shop.dsn);
  adapter = new AssentPrismaPg(shop.pool);
  prisma = new PrismaClient({ adapter, transactionOptions: { maxWait: 60_000, timeout: 60_000 } });
  await prisma.$connect();
  server = await listen();
  service = participant("desk", fromPrisma(prisma, adapter), { url: server.url, coordinator: { endpoints: coordinator.url } })
    .operation("create", z.any(), (db, { ids }) => Promise.all(ids.map((id) => create(db, id))))
    .operation("raise", z.any(), (db, { sqlstate }) =>
      db.$executeRawUnsafe(`DO $$ BEGIN RAISE SQLSTATE '${sqlstate}'; END $$`).catch((cause) => {
        throw new Error("wrapped by the application", { cause });
      }),
    )
    .action("weigh", z.any(), (db, line) => db.line.create({ data: { ...line, order: { create: { id: "a", price: 1 } } } }), {
      undo: (_db, _line, result) => undone.open(result),
    });
  server.server.on("request", service.node);
  await service.register();
});

afterEach(takeOrders);

after(async () => {
  await service?.close();
  await coordinator?.stop();
  server?.close();
  await shop?.drop();
});

test("concurrent branches and ordinary transactions of one Prisma client stay apart", async () => {
  const ids = Array.from({ length: 20 }, (_, n) => String(10 + n));
  const place = (id) =>
    run(async (db, tx) => {
      await create(db, `own${id}`);
      const found = await Promise.all([db, prisma].map((client) => client.order.findUnique({ where: { id: `own${id}` } })));
      assert.deepEqual(found.map(Boolean), [true, false]);
      await prisma.$transaction((other) => create(other, `global${id}`));
      await tx.defer("desk", { op: "create", ids: [`desk${id}`] }, { locks: [id] });
      if (id % 2) throw new Error("odd");
    });
  await Promise.all(ids.map((id) => (id % 2 ? assert.rejects(place(id), /odd/) : place(id))));
  const want = ids.flatMap((id) => (id % 2 ? [`global${id}`] : [`desk${id}`, `global${id}`, `own${id}`]));
  assert.deepEqual(await takeOrders(), want.toSorted());
  assert.ok(shop.pool.listenerCount("error") < ids.length);
});

test("Prisma's timeouts do not end a branch", async () => {
  const hasty = new PrismaClient({ adapter, transactionOptions: { maxWait: 1, timeout: 1 } });
  await run((db) => db.$executeRaw`SELECT pg_sleep(0.05)`.then(() => create(db, "a")), hasty);
  assert.deepEqual(await takeOrders(), ["a"]);
});

test("in a local commit, only Prisma's default timeout grows by the wait for other services", async (t) => {
  async function timeoutWith(transactionOptions, prismaOptions, options = {}) {
    const client = new PrismaClient({ adapter, transactionOptions });
    const stub = {
      $connect() {},
      $queryRawUnsafe: async () => [{ version: "PostgreSQL" }],
      $transaction: t.mock.fn(assert.fail),
    };
    Reflect.set(stub, "_engineConfig", Reflect.get(client, "_engineConfig"));
    using assent = new Assent({ endpoints: coordinator.url });
    await assert.rejects(assent.commit(localPrisma("shop-db", stub, prismaOptions), options, () => {}));
    return stub.$transaction.mock.calls[0].arguments[1]?.timeout;
  }
  assert.equal(await timeoutWith(), 5000 + 70_000 + 10_000); // Prisma's, the longest default, and the client's grace
  assert.equal(await timeoutWith(undefined, undefined, { timeoutMs: 1000 }), 5000 + 1000 + 10_000);
  assert.equal(await timeoutWith(undefined, { timeout: 5000 }), 5000);
  assert.equal(await timeoutWith({ timeout: 6000 }), undefined);
});

test("Prisma's isolation level is not silently ignored", async () => {
  const transactionOptions = { isolationLevel: "RepeatableRead" };
  const strict = new PrismaClient({ adapter, transactionOptions });
  const nested = (db) => db.$transaction((inner) => inner.$queryRaw`SHOW transaction_isolation`, transactionOptions);
  await assert.rejects(run(assert.fail, strict), misuse(/isolation: "repeatable read"/));
  await assert.rejects(run(nested), misuse(/isolation: "repeatable read"/));
  assert.deepEqual(await run(nested, strict, { isolation: "repeatable read" }), [{ transaction_isolation: "repeatable read" }]);
});

for (const [what, nest] of Object.entries({
  function: (db, ids) => db.$transaction((inner) => Promise.all(ids.map((id) => create(inner, id)))),
  batch: (db, ids) => db.$transaction(ids.map((id) => create(db, id))),
})) {
  test(`a nested Prisma ${what} is a savepoint`, async () => {
    await run(async (db) => {
      assert.deepEqual(await nest(db, ["a"]), [{ id: "a", price: 1 }]);
      await assert.rejects(nest(db, ["b", "a", "c"]), { code: "P2002" });
      assert.equal(await prisma.order.count(), 0);
    });
    assert.deepEqual(await takeOrders(), ["a"]);
  });
}

test("a batch cannot mix the handle with the global client", async () => {
  const batching = prisma.$extends({
    query: { $allModels: { $allOperations: ({ args, query }) => prisma.$transaction([create(prisma, "b"), query(args)]) } },
  });
  for (const [work, client] of [
    [(db) => db.$transaction([create(db, "a"), create(prisma, "b")])],
    [(db) => prisma.$transaction([create(db, "a"), create(prisma, "b")])],
    [(db) => create(db, "a"), batching],
  ]) {
    await assert.rejects(run(work, client), misuse(/\$transaction\(\[/));
    assert.deepEqual(await takeOrders(), []);
  }
});

for (const [what, forget] of Object.entries({
  write: (db) => void create(db, "b"),
  "write that selects a relation": (db) => void create(db, "b").lines(),
  "write that is running": (db) => void create(db, "b").catch(() => {}),
  "write in a savepoint": (db) => db.$transaction(async (inner) => void create(inner, "b")),
  "raw statement": (db) => void db.$executeRaw`DELETE FROM orders`,
  batch: (db) => void db.$transaction([create(db, "b")]),
})) {
  test(`not awaiting a Prisma ${what} rolls back`, async () => {
    const work = (db) => create(db, "a").then(() => forget(db));
    await assert.rejects(run(work), misuse(/missing await/));
    assert.deepEqual(await takeOrders(), []);
  });
}

test("a Prisma handle allows fluent writes and unused reads, but no late query", async () => {
  const late = await run(async (db) => {
    void db.order.findMany();
    assert.deepEqual(await create(db, "a").lines(), []);
    return db;
  });
  assert.throws(() => create(late, "b"), misuse(/after its function returned/));
  assert.deepEqual(await takeOrders(), ["a"]);
});

test("run rethrows Prisma's error, and a participant votes by its SQLSTATE", async (t) => {
  const twice = (db) => create(db, "a").then(() => create(db, "a"));
  await assert.rejects(run(twice), (error) => error instanceof Prisma.PrismaClientKnownRequestError && error.code === "P2002");
  const assent = new Assent({ endpoints: coordinator.url });
  t.after(() => assent.close());
  const submit = (payload) => assent.submit([{ service: "desk", payload }], { timeoutMs: 60_000 });
  await assert.rejects(submit({ op: "create", ids: ["a", "a"] }), { reason: "VOTED_NO", retry: false, message: /23505/ });
  for (const sqlstate of ["40001", "40P01", "55P03"])
    await assert.rejects(submit({ op: "raise", sqlstate }), { retry: true, message: new RegExp(sqlstate) });
});

test("BigInt and Decimal stay exact in payloads and results", async () => {
  const want = { serial: 2n ** 60n + 1n, weight: "1234567890.0123456789012345", orderId: "a" };
  const canceled = run(async (_db, tx) => {
    assert.deepEqual(await tx.act("desk", "weigh", { serial: want.serial, weight: new Prisma.Decimal(want.weight) }), want);
    throw new Error("canceled");
  });
  await assert.rejects(canceled, /canceled/);
  assert.deepEqual(await undone, want);
  assert.deepEqual(await takeOrders(), ["a"]);
});

test("assentTables covers every table that the SDK and the agent create", async () => {
  const others = `SELECT ARRAY(SELECT tablename::text FROM pg_tables
    WHERE schemaname = 'public' AND 'public.' || tablename <> ALL ($1) ORDER BY 1)`;
  assert.deepEqual(await shop.value(others, assentTables()), ["lines", "orders"]);
});

test("a misconfigured Prisma client names the cause", async () => {
  assert.throws(() => fromPrisma(prisma, new PrismaPg(shop.pool)), misuse(/AssentPrismaPg.*only PostgreSQL/));
  assert.throws(() => new AssentPrismaPg({ connectionString: shop.dsn }), misuse(/pg\.Pool/));
  for (const Other of [PrismaPg, AssentPrismaPg])
    await assert.rejects(run(assert.fail, new PrismaClient({ adapter: new Other(shop.pool) })), misuse(/another adapter/));
  await assert.rejects(new AssentPrismaPg(new oldest.Pool({ connectionString: shop.dsn })).connect(), misuse(/copy of pg/));
});
