// Local commits. The idle timeout is longer than the tests, so each outcome must come from the SDK's own requests.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { Assent, localDrizzle, localPg, localPrisma, participant, Refusal } from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { PrismaPg } from "@prisma/adapter-pg";
import { drizzle } from "drizzle-orm/node-postgres";
import { Client } from "pg";
import { z } from "zod";
import { PrismaClient } from "./prisma/dist/generated/prisma/client.js";
import { createDatabase, listen, lossyProxy, until } from "./support.js";

const LONG = { timeoutMs: 240_000, idleTimeoutMs: 240_000 };
const ORDERS = "CREATE TABLE orders (id text, price int UNIQUE DEFERRABLE INITIALLY DEFERRED)";
const locals = {};
let shop, bank, coordinator, server, service, assent;

before(async () => {
  shop = await createDatabase(ORDERS, { max: 1 });
  bank = await createDatabase(`CREATE TABLE payments (id text); ${ORDERS}`);
  coordinator = await startCoordinator();
  await coordinator.startAgent("shop-db", shop.dsn);
  server = await listen();
  service = participant("bank", fromPg(bank.pool), { url: server.url, coordinator: { endpoints: coordinator.url } });
  service.operation("pay", z.any(), async (db, { id, refuse }) => {
    if (refuse) throw new Refusal(refuse, { retryable: refuse === "conflict" });
    await db.query("INSERT INTO payments VALUES ($1)", [id]);
  });
  server.server.on("request", service.node);
  await service.register();
  assent = new Assent({ endpoints: coordinator.url });
  locals.pg = localPg("shop-db", shop.pool);
  locals.Drizzle = localDrizzle("shop-db", drizzle(shop.pool));
  const prisma = new PrismaClient({ adapter: new PrismaPg(shop.pool) });
  locals.Prisma = localPrisma("shop-db", prisma, { maxWait: 240_000, timeout: 240_000 });
});

after(async () => {
  assent.close();
  await service.close();
  await coordinator.stop();
  server.close();
  await Promise.all([shop.drop(), bank.drop()]);
});

/** Stores an order and pays for it. `also` runs in between, and may change the payment. */
function order(local, id, { client = assent, also, ...options } = {}) {
  return client.commit(local, { ...LONG, idempotencyKey: id, ...options }, async (db, operations) => {
    await (local.write ?? local.execute)(db, `INSERT INTO orders VALUES ('${id}')`);
    const payload = { id };
    await also?.(db, payload);
    operations.push({ service: "bank", payload });
    return id;
  });
}

async function assertCounts(id, orders, payments = orders) {
  await until(async () => (await bank.prepared()).length === 0);
  assert.equal(await shop.value("SELECT count(*)::int FROM orders WHERE id = $1", id), orders);
  assert.equal(await bank.value("SELECT count(*)::int FROM payments WHERE id = $1", id), payments);
}

async function assertFails(local, options, error) {
  const id = randomUUID();
  await assert.rejects(order(local, id, options), error);
  await assertCounts(id, 0);
}

for (const name of ["pg", "Drizzle", "Prisma"]) {
  void describe(`with ${name}`, () => {
    test("an order commits with its payment, and a duplicate is rolled back", async () => {
      const id = randomUUID();
      assert.equal(await order(locals[name], id, { locks: [`orders/${id}`] }), id);
      await assert.rejects(order(locals[name], id, { locks: [`orders/${id}`] }), { name: "Replayed" });
      await assertCounts(id, 1);
    });

    test("a refusal rolls the order back", () =>
      assertFails(locals[name], { also: (_db, payload) => (payload.refuse = "no funds") }, { reason: "VOTED_NO" }));

    test("a conflict repeats the local work", async () => {
      const id = randomUUID();
      const refusals = ["conflict"];
      await order(locals[name], id, { also: (_db, payload) => (payload.refuse = refusals.pop()) });
      await assertCounts(id, 1);
    });

    test("a failed COMMIT releases the payment", () =>
      assertFails(
        locals[name],
        { also: (db) => locals[name].execute(db, "INSERT INTO orders VALUES ('a', 1), ('b', 1)") },
        (error) => /unique/i.test(error.message + error.cause?.message),
      ));

    test("a nested transaction cannot decide", () => {
      const adapt = { pg: localPg, Drizzle: localDrizzle, Prisma: localPrisma }[name];
      return assertFails(locals[name], { also: (db) => adapt("shop-db", db) }, { name: "UsageError" });
    });
  });
}

for (const [name, nest] of Object.entries({ Drizzle: "transaction", Prisma: "$transaction" })) {
  test(`a nested transaction of ${name} takes its operations with it when it rolls back`, async () => {
    const [kept, undone] = [randomUUID(), randomUUID()];
    await assent.commit(locals[name], LONG, async (db, operations) => {
      async function place(tx, id) {
        await locals[name].execute(tx, `INSERT INTO orders VALUES ('${id}')`);
        operations.push({ service: "bank", payload: { id } });
        if (id === undone) throw new RangeError();
      }
      await db[nest](async (tx) => {
        await place(tx, kept);
        await assert.rejects(
          tx[nest]((inner) => place(inner, undone)),
          RangeError,
        );
      });
    });
    await assertCounts(kept, 1);
    await assertCounts(undone, 0);
  });
}

test("a mistake names its cause, and commits nothing", async () => {
  assert.throws(() => localDrizzle("shop-db", drizzle(new Client(shop.dsn))), /needs a pool/);
  await assertFails(locals.Drizzle, { also: (db) => db.execute("ROLLBACK") }, /outside a transaction/);
  await assertFails(locals.pg, { also: (db) => db.query("ROLLBACK") }, { code: "AS011" });
  await assertFails(locals.pg, { also: (db) => db.query("SELECT 1/0").catch(() => {}) }, { code: "25P02" });
  await assertFails(locals.pg, { also: () => order(locals.pg, "inner") }, /cannot begin inside/);
  await assertFails(localPg("shop-db", bank.pool), {}, /assent_local/);
  await assertFails(localPg("bank", shop.pool), {}, { reason: "CANNOT_DECIDE" });
  await assertFails(fromPg(shop.pool, { service: "shop-db" }), {}, /localPg/);
});

test("an operation is sent as it was when it was added", async () => {
  await assent.commit(locals.pg, LONG, async (db, operations) => {
    const reused = { service: "bank", payload: {} };
    for (const add of ["push", "unshift"]) {
      await db.query("INSERT INTO orders VALUES ($1)", [add]);
      reused.payload.id = add;
      operations[add](reused);
    }
    reused.payload.id = "changed";
  });
  await assertCounts("push", 1);
  await assertCounts("unshift", 1);
});

test("a failed flush submits nothing", () =>
  assertFails(
    { ...locals.pg, flush: () => Promise.reject(new RangeError()) },
    { also: (_db, payload) => (payload.refuse = "submitted") },
    RangeError,
  ));

test("a function without operations commits locally, and cannot add one later", async () => {
  const late = await assent.commit(locals.pg, (db, operations) =>
    db.query("INSERT INTO orders VALUES ('free')").then(() => operations),
  );
  assert.throws(() => late.push({}), /missing await/);
  await assertCounts("free", 1, 0);
});

test("a COMMIT whose response is lost is reported as a commit", async () => {
  const transaction = (work) => locals.pg.transaction(work).then(() => Promise.reject(new Error("connection lost")));
  await order({ ...locals.pg, transaction }, "unconfirmed");
  await assertCounts("unconfirmed", 1);
});

test("a COMMIT that the agent does not find is not retried", async () => {
  const withoutMark = { ...locals.pg, write: locals.pg.execute, execute: async () => {} };
  await assert.rejects(order(withoutMark, "lost"), { name: "LocalCommitLost" });
  await assertCounts("lost", 1, 0);
});

for (const [name, step] of Object.entries({ request: 1, response: 2 })) {
  test(`a call that is canceled during its submission's ${name} can be retried`, { timeout: 200_000 }, async (t) => {
    const caller = new AbortController();
    let steps = 0;
    const node = await lossyProxy(coordinator.url, () => {
      if (++steps === step) caller.abort();
      return steps === step;
    });
    const client = new Assent({ endpoints: node.url });
    t.after(node.close);
    t.after(() => client.close());
    await assert.rejects(order(locals.pg, name, { client, signal: caller.signal }), { reason: "CANCELED" });
    await order(locals.pg, name);
    await assertCounts(name, 1);
  });
}
