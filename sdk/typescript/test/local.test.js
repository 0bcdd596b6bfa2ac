// Local commits. The idle timeout is longer than the tests, so each outcome must come from the SDK's own requests.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { Assent, currentOperations, localDrizzle, localKnex, localPg, localPrisma, participant, Refusal } from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { PrismaPg } from "@prisma/adapter-pg";
import { drizzle } from "drizzle-orm/node-postgres";
import Knex from "knex";
import { Client } from "pg";
import { z } from "zod";
import { PrismaClient } from "./prisma/dist/generated/prisma/client.js";
import { createDatabase, listen, lossyProxy, serverUrl, until } from "./support.js";

const LONG = { timeoutMs: 240_000, idleTimeoutMs: 240_000 };
const ORDERS = "CREATE TABLE orders (id text, price int UNIQUE DEFERRABLE INITIALLY DEFERRED)";
const locals = {};
let shop, bank, coordinator, server, service, assent, knex;

before(async () => {
  shop = await createDatabase(ORDERS, { max: 1 });
  bank = await createDatabase(`CREATE TABLE payments (id text); ${ORDERS}`);
  coordinator = await startCoordinator();
  await coordinator.startAgent("shop-db", shop.dsn);
  server = await listen();
  service = participant("bank", fromPg(bank.pool), { url: server.url, coordinator: { endpoints: coordinator.url } });
  service.operation("pay", z.any(), async (db, { id, refuse }) => {
    if (refuse) throw new Refusal(refuse, { retryable: refuse === "conflict", code: "declined" });
    await db.query("INSERT INTO payments VALUES ($1)", [id]);
    return `charge/${id}`;
  });
  server.server.on("request", service.node);
  await service.register();
  assent = new Assent({ endpoints: coordinator.url });
  locals.pg = localPg("shop-db", shop.pool);
  locals.Drizzle = localDrizzle("shop-db", drizzle(shop.pool));
  knex = Knex({ client: "pg", connection: shop.dsn, pool: { min: 0, max: 1 } });
  locals.Knex = localKnex("shop-db", knex);
  const prisma = new PrismaClient({ adapter: new PrismaPg(shop.pool) });
  locals.Prisma = localPrisma("shop-db", prisma, { maxWait: 240_000, timeout: 240_000 });
});

after(async () => {
  assent.close();
  await service.close();
  await coordinator.stop();
  server.close();
  await knex.destroy();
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

const violate = (local, db) => local.execute(db, "INSERT INTO orders VALUES ('a', 1), ('b', 1)");
const isUniqueViolation = (error) => /unique/i.test(error.message + error.cause?.message);

for (const name of ["pg", "Drizzle", "Prisma", "Knex"]) {
  void describe(`with ${name}`, () => {
    test("an order commits with its payment, and a duplicate is rolled back", async () => {
      const id = randomUUID();
      assert.equal(await order(locals[name], id, { locks: [`orders/${id}`] }), id);
      await assert.rejects(order(locals[name], id, { locks: [`orders/${id}`] }), { name: "Replayed" });
      await assertCounts(id, 1);
    });

    test("a conflict repeats the local work", async () => {
      const id = randomUUID();
      const refusals = ["conflict"];
      await order(locals[name], id, { also: (_db, payload) => (payload.refuse = refusals.pop()) });
      await assertCounts(id, 1);
    });

    test("a deferred constraint fails before the submission", () =>
      assertFails(
        locals[name],
        { also: (db, payload) => violate(locals[name], db).then(() => (payload.refuse = "submitted")) },
        isUniqueViolation,
      ));

    test("a callback stores a result in the same transaction", async () => {
      const id = randomUUID();
      const store = ({ branches, mark }, db) => {
        assert.equal(mark, undefined);
        return locals[name].execute(db, `INSERT INTO orders VALUES ('${branches[0].results[0]}')`);
      };
      await order(locals[name], id, { also: () => currentOperations().beforeCommit(store) });
      await assertCounts(id, 1);
      await assertCounts(`charge/${id}`, 1, 0);
    });

    test("a nested transaction cannot decide", () => {
      const adapt = { pg: localPg, Drizzle: localDrizzle, Prisma: localPrisma, Knex: localKnex }[name];
      return assertFails(locals[name], { also: (db) => adapt("shop-db", db) }, { name: "UsageError" });
    });
  });
}

test("a refusal reaches the caller with its code", () =>
  assertFails(locals.pg, { also: (_db, payload) => (payload.refuse = "no funds") }, { reason: "VOTED_NO", code: "declined" }));

test("a failed COMMIT releases the payment", () =>
  assertFails({ ...locals.pg, tracking: undefined }, { also: (db) => violate(locals.pg, db) }, isUniqueViolation));

test("a callback that fails, or adds anything, rolls everything back", async () => {
  const withCallback = (callback) => ({ also: () => currentOperations().beforeCommit(callback) });
  await assertFails(
    locals.pg,
    withCallback(() => Promise.reject(new RangeError())),
    RangeError,
  );
  for (const add of [(operations) => operations.push({ service: "bank" }), (operations) => operations.beforeCommit(() => {})]) {
    await assertFails(
      locals.pg,
      withCallback(() => assert.throws(() => add(currentOperations()))),
      /cannot add/,
    );
  }
  assert.throws(currentOperations, /no open local commit/);
});

test("the outcome of a key waits for its open transaction", async () => {
  const id = randomUUID();
  const unknown = await assent.outcome(id);
  assert.equal(unknown.state, "no_record");
  assert.ok(unknown.knownSince <= new Date());
  await assert.rejects(order(locals.pg, id, { also: (_db, payload) => (payload.refuse = "no funds") }));
  assert.equal((await assent.outcome(id)).state, "aborted");

  let outcome;
  async function lookUp() {
    outcome = assent.outcome(id, LONG);
    await assert.rejects(assent.outcome(id, { timeoutMs: 4000 }), { name: "Rejected" });
  }
  await order(locals.pg, id, { also: () => currentOperations().beforeCommit(lookUp) });
  assert.equal((await outcome).state, "committed");
  assert.equal((await outcome).transaction.idempotency_key, id);
  await assert.rejects(assent.outcome(""), { reason: "INVALID_FIELD" });
});

test("MariaDB decides with Knex", async (t) => {
  const url = serverUrl("ASSENT_TEST_MARIADB_DSN");
  const maria = Knex({ client: "mysql2", connection: url });
  t.after(() => maria.destroy());
  await maria.raw("CREATE OR REPLACE TABLE orders (id text)");
  await coordinator.startAgent("maria", url);
  await order(localKnex("maria", maria), "maria");
  assert.deepEqual(await maria("orders").pluck("id"), ["maria"]);
  await assertCounts("maria", 0, 1);
});

test("a mistake names its cause, and commits nothing", async () => {
  assert.throws(() => localDrizzle("shop-db", drizzle(new Client(shop.dsn))), /needs a pool/);
  await assertFails(locals.Drizzle, { also: (db) => db.execute("ROLLBACK") }, /ended early/);
  await assertFails({ ...locals.pg, tracking: undefined }, { also: (db) => db.query("ROLLBACK") }, { code: "AS011" });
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

test("a COMMIT whose response is lost is reported as a commit, and logged", async (t) => {
  const logged = t.mock.method(console, "error", () => {});
  const transaction = (work) => locals.pg.transaction(work).then(() => Promise.reject(new Error("connection lost")));
  await order({ ...locals.pg, transaction }, "unconfirmed");
  await assertCounts("unconfirmed", 1);
  assert.equal(logged.mock.calls[0].arguments[1].message, "connection lost");
});

test("a COMMIT that the agent does not find is not retried", async () => {
  const withoutMark = { ...locals.pg, write: locals.pg.execute, execute: async () => {} };
  await assert.rejects(order(withoutMark, "lost"), { name: "LocalCommitLost" });
  await assertCounts("lost", 1, 0);
});

test("an order that returns early is paid once, also if it is retried or its client closes", async (t) => {
  const client = new Assent({ endpoints: coordinator.url, returnEarly: true });
  t.after(() => client.close());
  await order(locals.pg, "early", { client });
  await assert.rejects(order(locals.pg, "early", { client }), { name: "Replayed" });
  await order(locals.pg, "last", { client });
  client.close();
  await assertCounts("early", 1);
  await assertCounts("last", 1);
});

test("a lost commit that has returned early is logged", async (t) => {
  const logged = t.mock.method(console, "error", () => {});
  const client = new Assent({ endpoints: coordinator.url, returnEarly: true });
  t.after(() => client.close());
  await order({ ...locals.pg, write: locals.pg.execute, execute: async () => {} }, "lost early", { client });
  await client.drain();
  assert.equal(logged.mock.calls[0].arguments[1].name, "LocalCommitLost");
  await assertCounts("lost early", 1, 0);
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
