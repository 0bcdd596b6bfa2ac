// What the table of differential.test.js does not show: warnings and unusual uses of a library.
import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { after, before, describe, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Assent, localDrizzle, localPrisma, participant } from "@assent-tx/sdk";
import { fromDrizzle } from "@assent-tx/sdk/drizzle";
import { fromPg } from "@assent-tx/sdk/pg";
import { AssentPrismaPg, fromPrisma } from "@assent-tx/sdk/prisma";
import { Recorder, startCoordinator } from "@assent-tx/sdk/testing";
import { DrizzleQueryError } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { Pool } from "pg";
import { DataSource } from "typeorm";
import { z } from "zod";
import { PrismaClient } from "./prisma/dist/generated/prisma/client.js";
import { localTypeorm, Undo, undo } from "./scenarios.js";
import { createDatabase, gate, listen, until } from "./support.js";

const LONG = { timeoutMs: 240_000, idleTimeoutMs: 240_000 };
const PATIENT = { maxWait: 240_000, timeout: 240_000 };
const SHOP = { service: "shop-db" };
const PAY = { service: "bank", payload: 1 };
const VIOLATE = "INSERT INTO orders VALUES ('a', 1), ('b', 1)";
const cleanups = [];
let shop, bank, coordinator, adapter, prisma, source;

async function serve(defer, name, database, handler) {
  const server = await listen();
  const service = participant(name, database, { url: server.url, coordinator: { endpoints: coordinator.url } })
    .operation("run", z.any(), handler)
    .action("charge", z.any(), handler, { undo() {} });
  server.server.on("request", service.node);
  defer(server.close, () => service.close());
  await service.register();
}

before(async () => {
  shop = await createDatabase("CREATE TABLE orders (id text PRIMARY KEY, price int UNIQUE DEFERRABLE INITIALLY DEFERRED)");
  bank = await createDatabase("SELECT");
  coordinator = await startCoordinator();
  await coordinator.startAgent("shop-db", shop.dsn);
  adapter = new AssentPrismaPg(shop.pool);
  prisma = new PrismaClient({ adapter });
  source = await new DataSource({ type: "postgres", url: shop.dsn }).initialize();
  cleanups.push(shop.drop, bank.drop, coordinator.stop, () => source.destroy());
  await serve(cleanups.push.bind(cleanups), "bank", fromPg(bank.pool), () => {});
});

after(async () => {
  for (const cleanup of cleanups.toReversed()) await cleanup();
});

function client(t, options) {
  const assent = new Assent({ endpoints: coordinator.url, own: fromPg(shop.pool, SHOP), ...options });
  t.after(() => assent.close());
  return assent;
}

const inBranch = (assent, work) => assent.run({ ...LONG, locks: ["orders"] }, work);

/** Returns a function that lists the warnings which match `pattern`. */
function watchWarnings(t, pattern) {
  const { mock } = t.mock.method(process, "emitWarning", () => {});
  return () => mock.calls.map((call) => call.arguments[0]).filter((message) => pattern.test(message));
}

async function takeOrders() {
  await until(async () => (await shop.prepared()).length === 0);
  return shop.value("WITH taken AS (DELETE FROM orders RETURNING id) SELECT ARRAY(SELECT id FROM taken ORDER BY 1)");
}

void describe("a branch's savepoints", () => {
  const STEPS = {
    defer: (tx) => tx.do([PAY]),
    act: (tx) => tx.act("bank", "charge", 1),
    rejected: (tx) => assert.rejects(tx.defer("missing", 1), { name: "Rejected" }),
    "defer beside SAVEPOINT a": (tx) => Promise.all([tx.db.query("SAVEPOINT a"), STEPS.defer(tx)]),
    "defer beside ROLLBACK TO a": (tx) => Promise.all([tx.db.query("ROLLBACK TO a"), STEPS.defer(tx)]),
  };
  const perform = (assent, steps) =>
    inBranch(assent, async (tx) => {
      for (const step of steps) await (STEPS[step]?.(tx) ?? tx.db.query(step));
    });

  test("fail the transaction only if a rollback undoes a step", async (t) => {
    const assent = client(t);
    for (const steps of [
      ["SAVEPOINT a", "act", "ROLLBACK TO a"],
      ["SAVEPOINT a", "defer", "SAVEPOINT b", "RELEASE b", "ROLLBACK TO a"],
      ["SAVEPOINT a", "defer", "SAVEPOINT a", "RELEASE a", "ROLLBACK TO a"],
      ["SAVEPOINT a", "ROLLBACK TO a", "defer", "ROLLBACK TO a"],
      ["SELECT 1; /* first */ SAVEPOINT A", "defer", 'ROLLBACK TRANSACTION TO SAVEPOINT "a"; RELEASE a -- last'],
      ['SAVEPOINT "a-1"', "defer", 'SAVEPOINT "A-1"', 'ROLLBACK TO "a-1"'],
    ])
      await assert.rejects(perform(assent, steps), { name: "UsageError", message: /^STEP_ROLLED_BACK/ }, String(steps));
    for (const steps of [
      ["SAVEPOINT a", "defer", "SAVEPOINT a", "ROLLBACK TO a"],
      ["SAVEPOINT a", "act", "RELEASE a"],
      ["SAVEPOINT a", "rejected", "ROLLBACK TO a"],
      ["SAVEPOINT a", "defer", "SAVEPOINT b; SELECT '; ROLLBACK TO a ', $$; ROLLBACK TO a $$"],
      ["defer beside SAVEPOINT a", "defer beside ROLLBACK TO a"],
    ])
      await perform(assent, steps);
  });

  test("fail the transaction only if a rollback undoes a call in which a service has written", async (t) => {
    const [stock, depot] = [await createDatabase("CREATE TABLE item (id int)"), await createDatabase("SELECT")];
    cleanups.unshift(stock.drop, depot.drop);
    await coordinator.startAgent("stock", stock.dsn);
    await coordinator.startAgent("depot", depot.dsn);
    const [assent, called, further] = [
      client(t),
      client(t, { own: fromPg(stock.pool, { service: "stock" }) }),
      client(t, { own: fromPg(depot.pool, { service: "depot" }) }),
    ];
    const elsewhere = new AsyncResource("called service");
    const joining =
      (service, locks, work = () => {}) =>
      (tx) =>
        elsewhere.runInAsyncScope(() => service.join(tx.headers(), { locks }, (_db, joined) => work(joined)));
    const SHARED = [{ key: "items", mode: "shared" }];
    const failAfter = (call) => (tx) => {
      const work = (joined) => call(joined).then(() => joined.db.query("SELECT 1/0"));
      return assert.rejects(joining(called, ["items"], work)(tx), /division/);
    };
    Object.assign(STEPS, {
      write: joining(called, ["items"]),
      "write without keys": joining(called, []),
      read: joining(called, SHARED, (tx) => tx.lock([{ service: "stock", key: "prices", mode: "shared" }])),
      "write under a shared key": joining(called, SHARED, (tx) => tx.db.query("INSERT INTO item VALUES (1)")),
      "ignore an error": joining(called, SHARED, (tx) => tx.db.query("SELECT 1/0").catch(() => {})),
      "read and defer": joining(called, SHARED, STEPS.defer),
      "read and lock": joining(called, SHARED, (tx) => tx.lock([{ service: "stock", key: "prices" }])),
      "read and call": joining(called, SHARED, joining(further, ["items"])),
      "two services": (tx) => {
        const headers = tx.headers();
        return Promise.all([called, further].map((service) => joining(service, ["items"])({ headers: () => headers })));
      },
      fail: (tx) => assert.rejects(joining(called, ["items"], (joined) => joined.db.query("SELECT 1/0"))(tx), /division/),
      nothing: (tx) => tx.headers(),
      "fail after a write": failAfter(joining(further, ["items"])),
      "fail after a read": failAfter(joining(further, SHARED)),
    });
    await assert.rejects(perform(assent, ["fail after a write", "write"]), { name: "Aborted" });
    await perform(assent, ["fail after a read", "write"]);
    await assert.rejects(perform(assent, ["SAVEPOINT a", "ignore an error"]), { message: /ignored an SQL error/ });
    const ROLLED_BACK = { name: "UsageError", message: /^STEP_ROLLED_BACK/ };
    for (const call of [
      "write",
      "write without keys",
      "write under a shared key",
      "read and defer",
      "read and lock",
      "read and call",
      "two services",
    ])
      await assert.rejects(perform(assent, ["SAVEPOINT a", call, "ROLLBACK TO a"]), ROLLED_BACK, call);
    for (const steps of [
      ["SAVEPOINT a", "write", "SAVEPOINT b", "nothing", "ROLLBACK TO b"],
      ["SAVEPOINT a", "read", "ROLLBACK TO a"],
      ["SAVEPOINT a", "fail", "ROLLBACK TO a", "write"],
      ["SAVEPOINT a", "two services", "RELEASE a"],
    ])
      await perform(assent, steps);
  });

  test("may undo an immediate operation only if it reads", async (t) => {
    const ledger = await createDatabase("SELECT");
    cleanups.unshift(ledger.drop);
    await coordinator.startAgent("ledger", ledger.dsn);
    const undoing = (mode) =>
      inBranch(client(t), async (tx) => {
        await tx.db.query("SAVEPOINT a");
        await tx.now("ledger", { statements: [{ sql: "SELECT 1" }] }, { locks: [{ key: "total", mode }] });
        await tx.db.query("ROLLBACK TO a");
      });
    await undoing("shared");
    await assert.rejects(undoing("exclusive"), { name: "UsageError", message: /^STEP_ROLLED_BACK/ });
  });
});

test("a late lock fails at a level that the branch takes from its session", async (t) => {
  const strict = new Pool({ connectionString: shop.dsn, options: "-c default_transaction_isolation=serializable" });
  t.after(() => strict.end());
  const lockLate = (isolation) =>
    inBranch(client(t, { own: fromPg(strict, { ...SHOP, isolation }) }), (tx) => tx.lock([{ ...SHOP, key: "late" }]));
  await assert.rejects(lockLate(undefined), { name: "UsageError", message: /^locked a key after its snapshot/ });
  await lockLate("read committed");
});

test("a participant warns once if its extra connections would bypass the pool's connect", (t) => {
  const warnings = watchWarnings(t, /overrides connect/);
  class TenantPool extends Pool {
    connect() {}
  }
  for (const [pool, count] of [
    [new Pool(), 0],
    [new (class extends Pool {})(), 0],
    [new TenantPool(), 1],
  ]) {
    participant("desk", fromPg(pool), { url: "http://127.0.0.1", coordinator: { endpoints: coordinator.url } });
    assert.equal(warnings().length, count);
  }
});

test("a late violation keeps the members of the raw error", async (t) => {
  const db = drizzle(shop.pool);
  const reserve = (local) => (assent) => assent.reserveFirst(local, [PAY], LONG, (tx) => local.execute(tx, VIOLATE));
  const isAdapterError = (error) => error.name === "DriverAdapterError";
  const isDrizzleError = (error) => error instanceof DrizzleQueryError && error.query === "commit";
  for (const [own, call, isUsual, code] of [
    [undefined, reserve(localDrizzle("shop-db", db)), isDrizzleError, "23505"],
    [undefined, reserve(localPrisma("shop-db", prisma)), isAdapterError, "P2010"],
    [fromDrizzle(db, SHOP), (assent) => inBranch(assent, (tx) => tx.db.execute(VIOLATE)), isDrizzleError, "23505"],
    [
      fromPrisma(prisma, adapter, SHOP),
      (assent) => inBranch(assent, (tx) => tx.db.$executeRawUnsafe(VIOLATE)),
      isAdapterError,
      "23505",
    ],
  ]) {
    await assert.rejects(call(client(t, { own })), (error) => isUsual(error) && error.code === code && !!JSON.stringify(error));
  }
});

test("Prisma gets the arguments of a query as they are", async (t) => {
  class Money {
    #cents = 7;
    password = "secret";
    owner = this;
    toJSON() {
      return this.#cents;
    }
  }
  const work = async (db) => [
    await db.order.create({ data: { id: new URL("https://example.com/a"), price: new Money() } }),
    await db.$queryRaw`SELECT ${{ total: new Money() }}::jsonb AS sent`,
    await db.$queryRawUnsafe("SELECT $1::jsonb AS sent", { link: new URL("https://example.com/b") }),
  ];
  const assent = client(t, { own: fromPrisma(prisma, adapter, SHOP) });
  const local = localPrisma("shop-db", prisma, PATIENT);
  for (const run of [
    (use) => prisma.$transaction(use, PATIENT),
    (use) => assent.commit(local, LONG, (tx, operations) => (operations.push(PAY), use(tx))),
    (use) => assent.reserveFirst(local, [PAY], LONG, use),
    (use) => inBranch(assent, (tx) => use(tx.db)),
  ]) {
    let results;
    await run(async (db) => void (results = await work(db)));
    assert.deepEqual(results, [
      { id: "https://example.com/a", price: 7 },
      [{ sent: { total: 7 } }],
      [{ sent: { link: "https://example.com/b" } }],
    ]);
    assert.deepEqual(await takeOrders(), ["https://example.com/a"]);
  }
});

void describe("localPrisma", () => {
  const create = (db, id = "a") => db.order.create({ data: { id, price: 1 } });
  const commit = (local, work) => new Recorder().commit(local, work);

  test("lets no write leave in a batch", async () => {
    const leak = (tx) => prisma.$transaction([create(tx)]).then(undo);
    await assert.rejects(commit(localPrisma("shop-db", prisma, PATIENT), leak), /commits by itself/);
    assert.deepEqual(await takeOrders(), []);
  });

  test("keeps a batch of its handle in the transaction, even without tracking", async () => {
    const local = { ...localPrisma("shop-db", prisma, PATIENT), tracking: undefined };
    await assert.rejects(
      commit(local, (tx) => tx.$transaction([create(tx)]).then(undo)),
      Undo,
    );
    assert.deepEqual(await takeOrders(), []);
  });

  test("follows a wrapper that picks a tenant's client for each call, or has its own $transaction", async () => {
    const prefixed = (prefix) =>
      prisma.$extends({ query: { order: { create: ({ args, query }) => query({ data: { ...args.data, id: prefix } }) } } });
    let current = prefixed("first");
    const routing = localPrisma("shop-db", new Proxy({}, { get: (_, name) => current[name] }), PATIENT);
    current = prefixed("second");
    await commit(routing, (tx) => create(tx));
    assert.deepEqual(await takeOrders(), ["second"]);

    const $transaction = (work, options) => prefixed("third").$transaction(work, options);
    const overriding = new Proxy(prisma, { get: (target, name) => (name === "$transaction" ? $transaction : target[name]) });
    await commit(localPrisma("shop-db", overriding, PATIENT), (tx) => create(tx));
    assert.deepEqual(await takeOrders(), ["third"]);
  });
});

void describe("a TypeORM query runner that the application keeps", () => {
  const insert = (manager, id) => manager.query("INSERT INTO orders (id) VALUES ($1)", [id]);
  function openRunner(t) {
    const runner = source.createQueryRunner();
    t.after(() => runner.release());
    return [runner, { ...localTypeorm("shop-db", source), transaction: (work) => runner.manager.transaction(work) }];
  }

  test("rejects the late tasks of a local commit, and serves all other code", async (t) => {
    const [runner, local] = openRunner(t);
    const ended = gate();
    let late;
    const fail = (manager) => ((late = ended.then(() => insert(manager, "late"))), undo());
    await assert.rejects(new Recorder().commit(local, fail), Undo);
    await new Recorder().commit(local, (manager) => insert(manager, "next"));
    await runner.manager.transaction((manager) => insert(manager, "plain"));
    ended.open();
    await assert.rejects(late, /its local transaction has ended/);
    assert.deepEqual(await takeOrders(), ["next", "plain"]);
  });

  test("leaves its transaction although the function has left a savepoint open", async (t) => {
    const [runner, local] = openRunner(t);
    const fail = (manager) => insert(manager, "undone").then(() => manager.queryRunner.startTransaction().then(undo));
    await assert.rejects(new Recorder().commit(local, fail), Undo);
    await insert(runner.manager, "afterwards");
    assert.deepEqual(await takeOrders(), ["afterwards"]);
  });
});

void describe("TypeORM's statements from a shared queue", () => {
  const queue = new AsyncResource("queue"); // has the context of no transaction
  const insert = (manager, id) => queue.runInAsyncScope(() => manager.query("INSERT INTO orders (id) VALUES ($1)", [id]));
  const commit = (work) => new Recorder().commit(localTypeorm("shop-db", source), work);
  function subscribe(t, subscriber) {
    source.subscribers.push(subscriber);
    t.after(() => source.subscribers.pop());
  }

  test("are stored from commit subscribers", async (t) => {
    subscribe(t, {
      beforeTransactionCommit: ({ manager }) => insert(manager, "before"),
      afterTransactionCommit: ({ manager }) => insert(manager, "after"),
    });
    const work = (manager) => insert(manager, "order");
    await client(t).reserveFirst(localTypeorm("shop-db", source), [PAY], LONG, work);
    assert.deepEqual(await takeOrders(), ["after", "before", "order"]);
  });

  test("are undone from beforeTransactionRollback, and do not prevent the rollback", async (t) => {
    const events = [];
    subscribe(t, {
      beforeTransactionRollback: ({ manager }) => insert(manager, "before"),
      afterTransactionRollback: () => void events.push("rolled back"),
    });
    await assert.rejects(commit(undo), Undo);
    assert.deepEqual([events, await takeOrders()], [["rolled back"], []]);
  });

  const violate = ({ manager }) => manager.query(VIOLATE);
  const ignoreError = ({ manager }) => manager.query("SELECT 1 / 0").catch(() => {});
  for (const [when, event, work, beforeTransactionCommit] of [
    ["after a rollback", "afterTransactionRollback", undo],
    ["after a failed COMMIT", "beforeTransactionRollback", () => {}, violate],
    ["after a COMMIT that has rolled back", "afterTransactionCommit", () => {}, ignoreError],
  ]) {
    test(`are rejected ${when}`, async (t) => {
      const errors = [];
      subscribe(t, {
        beforeTransactionCommit,
        [event]: ({ manager }) => insert(manager, "unpaid").catch((error) => errors.push(error.message)),
      });
      await Promise.allSettled([commit(work)]);
      assert.deepEqual(await takeOrders(), []);
      assert.match(errors.pop(), /transaction has ended.*subscriber.*DataSource/);
    });
  }

  test("are rejected while a rollback subscriber commits a transaction of its own", async (t) => {
    let late;
    subscribe(t, {
      afterTransactionRollback: ({ manager }) => manager.transaction(async () => {}),
      beforeTransactionCommit: ({ manager }) => (late = insert(manager, "unpaid")).catch(() => {}),
    });
    await assert.rejects(commit(undo), Undo);
    await assert.rejects(late, /transaction has ended/);
    assert.deepEqual(await takeOrders(), []);
  });
});

test("TypeORM drops an operation whose nested transaction fails before the operation's record is sent", async (t) => {
  source.subscribers.push({ beforeQuery: () => nextTurn() });
  t.after(() => source.subscribers.pop());
  const recorder = new Recorder();
  await recorder.commit(localTypeorm("shop-db", source), async (manager, operations) => {
    await manager.query("INSERT INTO orders (id) VALUES ('a')");
    operations.push(PAY);
    const fail = async () => (operations.push({ ...PAY, payload: 2 }), undo());
    await assert.rejects(manager.transaction(fail), Undo);
  });
  const payloads = recorder.submissions[0].operations.map((operation) => operation.payload);
  assert.deepEqual([payloads, await takeOrders()], [[1], ["a"]]);
});
