// Reserving first, with real servers. The idle timeout is usually longer than the tests, so each outcome must come from
// the SDK's own requests. slots.test.js covers the bound on waiting calls.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import {
  Assent,
  currentOperations,
  localDrizzle,
  localKnex,
  localPg,
  localPrisma,
  newId,
  participant,
  Refusal,
  Rejected,
  Replayed,
} from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { Recorder, startCoordinator } from "@assent-tx/sdk/testing";
import { PrismaMariaDb } from "@prisma/adapter-mariadb";
import { PrismaPg } from "@prisma/adapter-pg";
import { drizzle as drizzleMysql } from "drizzle-orm/mysql2";
import { drizzle } from "drizzle-orm/node-postgres";
import Knex from "knex";
import { createConnection, createPool } from "mysql2/promise";
import { Pool } from "pg";
import { DataSource } from "typeorm";
import { z } from "zod";
import { PrismaClient as MysqlClient } from "./prisma/dist/generated/mysql/client.js";
import { PrismaClient } from "./prisma/dist/generated/prisma/client.js";
import { charge, insert, localKysely, localTypeorm, NEST, perform, scenariosFor, Undo, undo } from "./scenarios.js";
import { createDatabase, gate, listen, matrix, omittingProxy, serverUrl, until } from "./support.js";

const LONG = { timeoutMs: 240_000, idleTimeoutMs: 240_000 };
const TABLE = "CREATE TABLE line (n int PRIMARY KEY)";
const ADAPTERS = {
  postgres: ["pg", "Drizzle", "Prisma", "Knex", "TypeORM", "Kysely", "hand-written"],
  mysql: ["Drizzle", "Prisma", "Knex", "TypeORM"],
};
const EACH = matrix(ADAPTERS);
/** By engine, which is also the name of its agent. */
const servers = {};
const locals = {};
const cleanups = [];
/** The payments that lose their next conflict. */
const conflicts = new Set();
/** The payloads of the delivered messages. */
const events = [];
let bank, coordinator, assent;

before(async () => {
  const shop = await createDatabase(TABLE);
  bank = await createDatabase("CREATE TABLE payments (id text)");
  const url = new URL(serverUrl("ASSENT_TEST_MARIADB_DSN"));
  const admin = await createConnection(url.href);
  const name = (url.pathname = `typescript_${randomUUID().slice(0, 8)}`);
  await admin.query(`CREATE DATABASE ${name}`);
  const mysql = createPool(url.href);
  await mysql.query(TABLE);
  cleanups.push(
    shop.drop,
    bank.drop,
    () => admin.query(`DROP DATABASE ${name}`).then(() => admin.end()),
    () => mysql.end(),
  );
  servers.postgres = { dsn: shop.dsn, query: async (statement) => (await shop.pool.query(statement)).rows };
  servers.mysql = { dsn: url.href, query: async (statement) => (await mysql.query(statement))[0] };

  coordinator = await startCoordinator();
  cleanups.push(coordinator.stop);
  await Promise.all(Object.entries(servers).map(([engine, { dsn }]) => coordinator.startAgent(engine, dsn)));
  const server = await listen();
  const service = participant("bank", fromPg(bank.pool), { url: server.url, coordinator: { endpoints: coordinator.url } });
  service.operation("pay", z.any(), async (db, { id, refuse }) => {
    if (refuse || conflicts.has(id)) throw new Refusal("declined", { retryable: conflicts.delete(id), code: "declined" });
    await db.query("INSERT INTO payments VALUES ($1)", [id]);
    return `charge/${id}`;
  });
  service.action("notify", z.number(), (_db, n) => void events.push(n));
  server.server.on("request", service.node);
  await service.register();
  assent = new Assent({ endpoints: coordinator.url });
  cleanups.push(
    server.close,
    () => service.close(),
    () => assent.close(),
  );

  const knex = openKnex("postgres");
  locals.postgres = {
    pg: localPg("postgres", shop.pool),
    Drizzle: localDrizzle("postgres", drizzle(shop.pool)),
    Prisma: localPrisma("postgres", new PrismaClient({ adapter: new PrismaPg(shop.pool) })),
    Knex: localKnex("postgres", knex),
    TypeORM: await openTypeorm("postgres"),
    Kysely: localKysely("postgres", "postgres", shop.pool),
    "hand-written": { service: "postgres", transaction: (work) => knex.transaction(work), execute: (trx, sql) => trx.raw(sql) },
  };
  locals.mysql = {
    Drizzle: localDrizzle("mysql", drizzleMysql(mysql)),
    Prisma: localPrisma("mysql", openMysqlPrisma("")),
    Knex: localKnex("mysql", openKnex("mysql")),
    TypeORM: await openTypeorm("mysql"),
  };
});

after(async () => {
  for (const cleanup of cleanups.toReversed()) await cleanup();
});

function openKnex(engine, config) {
  const knex = Knex({ client: engine === "mysql" ? "mysql2" : "pg", connection: servers[engine].dsn, ...config });
  cleanups.push(() => knex.destroy());
  return knex;
}

async function openTypeorm(engine) {
  const source = await new DataSource({ type: engine, url: servers[engine].dsn }).initialize();
  cleanups.push(() => source.destroy());
  return localTypeorm(engine, source);
}

function openMysqlPrisma(parameters) {
  const prisma = new MysqlClient({ adapter: new PrismaMariaDb(servers.mysql.dsn + parameters) });
  cleanups.push(() => prisma.$disconnect());
  return prisma;
}

/** Returns a pool whose only connection is open. */
async function openPool() {
  const pool = new Pool({ connectionString: servers.postgres.dsn, max: 1, idleTimeoutMillis: 0 });
  cleanups.push(() => pool.end());
  await pool.query("SELECT 1");
  return pool;
}

let lastRow = 100;
const write = (local) => (db) => local.execute(db, insert(++lastRow));
const payment = (id, more) => [{ service: "bank", payload: { id, ...more }, locks: [{ key: "payments", mode: "shared" }] }];
const event = (n) => [{ service: "bank", action: "notify", payload: n, order: "line" }];
const unreachable = () => assert.fail("this must not be called");

function order(local, { id = randomUUID(), client = assent, work = write(local), ...options } = {}) {
  return client.reserveFirst(local, payment(id), { ...LONG, idempotencyKey: id, ...options }, work);
}

async function payments(id) {
  await until(async () => (await bank.prepared()).length === 0);
  return bank.value("SELECT count(*)::int FROM payments WHERE id = $1", id);
}

/** Places an order, asserts that it pays only if it succeeds, and returns the stored rows and the error. */
async function audit(local, work, options) {
  const { query } = servers[local.service];
  await query("DELETE FROM line");
  const id = randomUUID();
  const [{ reason: error }] = await Promise.allSettled([order(local, { id, work, ...options })]);
  assert.equal(await payments(id), error ? 0 : 1, error);
  return { error, stored: (await query("SELECT n FROM line ORDER BY n")).map(({ n }) => n) };
}

async function assertFails(local, work, expected, options) {
  const { error, stored } = await audit(local, work, options);
  await assert.rejects(error ? Promise.reject(error) : Promise.resolve(), expected);
  assert.deepEqual(stored, []);
}

const payQuietly = (n) => assert.throws(() => charge(n), /pass every operation to reserveFirst, or use commit/);

async function checkScenario(scenario, local, nest) {
  const { error, stored } = await audit(local, (db) => perform(scenario.steps.values(), local, db, nest, payQuietly));
  if (scenario.stored) assert.ifError(error);
  else assert.ok(error && (error.name === "UsageError") === scenario.isMistake, error);
  if (!scenario.commitsEarly) assert.deepEqual(stored, scenario.stored ?? []);
}

for (const [engine, orm] of EACH) {
  void describe(`${orm} on ${engine}`, () => {
    for (const scenario of scenariosFor("reserve_first.txt", engine))
      test(scenario.name, () => checkScenario(scenario, locals[engine][orm], NEST[orm]));

    test("the function gets the results, and its value is returned", async () => {
      const id = randomUUID();
      const work = (db, { branches, mark }) => write(locals[engine][orm])(db).then(() => [branches[0].results[0], mark]);
      assert.deepEqual(await order(locals[engine][orm], { id, work }), [`charge/${id}`, undefined]);
    });

    test("reading omitted results rolls back, also in beforeCommit, and ignoring them does not", async (t) => {
      const local = locals[engine][orm];
      const proxy = await omittingProxy(coordinator.url);
      const client = new Assent({ endpoints: proxy.url });
      t.after(() => client.close());
      t.after(proxy.close);
      const read = ({ branches }) => branches[0].results;
      const expected = { name: "ResultsOmittedError", service: "bank", committed: false };
      const writeAnd = (use) => (db, transaction) => write(local)(db).then(() => use(transaction));
      await assertFails(local, writeAnd(read), expected, { client });

      const id = randomUUID();
      const commit = (use) =>
        client.commit(local, LONG, async (db, operations) => {
          await write(local)(db);
          operations.push(...payment(id));
          operations.beforeCommit(use);
        });
      const stored = async () => [await payments(id), (await servers[engine].query("SELECT n FROM line")).length];
      await assert.rejects(commit(read), expected);
      assert.deepEqual(await stored(), [0, 0]);
      await commit((transaction) => JSON.stringify(transaction));
      assert.deepEqual(await stored(), [1, 1]);
      assert.ifError((await audit(local, writeAnd(structuredClone), { client })).error);
    });

    test("messages follow the commits, not the submissions", async () => {
      const local = locals[engine][orm];
      const { query } = servers[engine];
      await query("DELETE FROM line");
      await query(insert(0));
      events.length = 0;
      const [submitted, overtaken] = [gate(), gate()];
      const appendDigit = (db, n) => local.execute(db, `UPDATE line SET n = 10 * n + ${n}`);
      await Promise.all([
        assent.reserveFirst(local, event(1), LONG, (db) => (submitted.open(), overtaken.then(() => appendDigit(db, 1)))),
        submitted.then(() => assent.reserveFirst(local, event(2), LONG, (db) => appendDigit(db, 2).then(overtaken.open))),
      ]);
      await until(() => events.length === 2);
      assert.deepEqual([await query("SELECT n FROM line"), events], [[{ n: 21 }], [2, 1]]);
    });

    test("a task that outlives a failed function stores nothing, also during the ROLLBACK", async () => {
      const local = locals[engine][orm];
      for (const call of [(work) => order(local, { work }), (work) => assent.commit(local, work)]) {
        await servers[engine].query("DELETE FROM line");
        const writes = [];
        let handle, task;
        async function keepWriting() {
          for (let n = 0; n < 20; n++) await nextTurn(writes.push(Promise.allSettled([write(local)(handle)])));
        }
        await assert.rejects(
          call((db) => ((handle = db), Promise.all([undo(), (task = keepWriting())]))),
          Undo,
        );
        await task;
        await Promise.all(writes);
        await assert.rejects(async () => write(local)(handle));
        assert.deepEqual(await servers[engine].query("SELECT n FROM line"), []);
      }
    });

    test("a handle is dead after the COMMIT", async () => {
      const local = locals[engine][orm];
      const { db: handle } = await order(local, { work: (db) => write(local)(db).then(() => ({ db })) });
      await assert.rejects(async () => write(local)(handle));
    });

    test("a function that outlasts the idle timeout commits nothing", async () => {
      const local = locals[engine][orm];
      const work = async (db, { id }) => {
        await write(local)(db);
        await until(async () => (await assent.get(id)).abort);
      };
      // A busy machine may not even supply the connection in time.
      let result;
      await until(async () => (result = await audit(local, work, { idleTimeoutMs: 200 })).error.reason !== "NO_CONNECTION");
      assert.match(result.error.message, /IDLE_TIMEOUT at .* more than 200 ms.* idle timeout/);
      assert.deepEqual(result.stored, []);
    });
  });
}

void describe("a function that hangs", { concurrency: true, timeout: 120_000 }, () => {
  const BRIEF = { ...LONG, idleTimeoutMs: 300 };
  const inCallback = (work) => (_, operations) => {
    operations.push(...payment("hung"));
    operations.beforeCommit((_transaction, db) => work(db));
  };

  /** `call` gets a function that writes and then hangs, and a signal that fires after that write. */
  async function assertEnds(local, call, expected, hang = gate) {
    const statement = insert(++lastRow);
    const caller = new AbortController();
    const work = (db) => local.execute(db, statement).then(() => (caller.abort(new Undo()), hang(db)));
    let ended;
    // On a busy machine, the time may pass before the write.
    await until(() => (ended = call(work, caller.signal)).catch(() => caller.signal.aborted));
    await assert.rejects(ended, expected);
    await local.transaction((db) => local.execute(db, statement)); // the row is neither locked nor stored
  }

  for (const [engine, orm] of EACH) {
    test(`ends at the idle timeout with ${orm} on ${engine}`, () =>
      assertEnds(locals[engine][orm], (work) => order(locals[engine][orm], { ...BRIEF, work }), /IDLE_TIMEOUT/));
  }

  for (const [name, call, expected] of [
    ["a canceled reserveFirst", (local, work, signal) => order(local, { work, signal }), Undo],
    ["a canceled commit", (local, work, signal) => assent.commit(local, { signal }, work), Undo],
    ["beforeCommit", (local, work) => assent.commit(local, BRIEF, inCallback(work)), /IDLE_TIMEOUT/],
  ]) {
    test(`loses its running statement and its connection in ${name}`, async () => {
      const pool = await openPool();
      const local = localDrizzle("postgres", drizzle(pool));
      const session = async () => (await pool.query("SELECT pg_backend_pid() AS pid")).rows[0].pid;
      const first = await session();
      await assertEnds(
        local,
        (work, signal) => call(local, work, signal),
        expected,
        (db) => db.execute("SELECT pg_sleep(600)"),
      );
      assert.notEqual(await session(), first);
    });
  }

  test("ends when the server closes its connection, and the process survives", async () => {
    const pool = await openPool();
    const local = localDrizzle("postgres", drizzle(pool));
    const idle = (db) => db.execute("SET idle_in_transaction_session_timeout = 1").then(gate);
    await assertEnds(local, (work) => assent.commit(local, work), /idle-in-transaction/, idle);
    const { rows } = await pool.query("SELECT pg_backend_pid() AS pid");
    await servers.postgres.query(`SELECT pg_terminate_backend(${rows[0].pid})`);
    await until(() => pool.totalCount === 0);
  });
});

for (const orm of ADAPTERS.mysql) {
  test(`a deadlock that a function of ${orm} ignores on MariaDB pays nothing`, async (t) => {
    const local = locals.mysql[orm];
    const other = await createConnection(servers.mysql.dsn);
    t.after(() => other.end());
    const { error, stored } = await audit(local, async (db) => {
      await other.query("BEGIN");
      await other.query("INSERT INTO line SELECT seq FROM seq_10_to_50"); // the smaller transaction is the victim
      await local.execute(db, insert(1));
      await Promise.all([other.query(insert(1)), assert.rejects(local.execute(db, insert(10)))]);
      await other.query("ROLLBACK");
    });
    assert.match(error.message, /ended early, as after a deadlock/);
    assert.deepEqual(stored, []);
  });
}

test("MariaDB needs no savepoint from the application if autocommit is off", async () => {
  const afterCreate = (connection, done) => connection.query("SET autocommit = 0", (error) => done(error, connection));
  const local = localKnex("mysql", openKnex("mysql", { pool: { afterCreate } }));
  assert.deepEqual(await audit(local, (db) => db.raw(insert(1))), { error: undefined, stored: [1] });
});

test("the scenarios hold for a driver that cannot set savepoints, as Prisma's on MySQL", async () => {
  const { Drizzle } = locals.mysql;
  const cannotPrepare = Object.assign(new Error("not supported in the prepared statement protocol"), { errno: 1295 });
  const local = {
    ...Drizzle,
    execute: (db, sql) => (sql.startsWith("SAVEPOINT assent_") ? Promise.reject(cannotPrepare) : Drizzle.execute(db, sql)),
    tracking: { ...Drizzle.tracking, lacksSavepoints: () => true },
  };
  for (const scenario of scenariosFor("reserve_first.txt", "mysql")) await checkScenario(scenario, local, NEST.Drizzle);
});

test("a refusal and a duplicate take no connection", async () => {
  const unused = localPrisma("postgres", { $connect() {}, $transaction: unreachable, $queryRawUnsafe: unreachable });
  await assert.rejects(assent.reserveFirst(unused, payment("a", { refuse: true }), LONG, unreachable), { code: "declined" });

  const id = randomUUID();
  const [started, finish] = [gate(), gate()];
  const first = order(locals.postgres.pg, {
    id,
    work: (db) => write(locals.postgres.pg)(db).then(() => (started.open(), finish)),
  });
  await started;
  const concurrent = assert.rejects(order(unused, { id, work: unreachable }), { name: "Replayed" });
  await assert.rejects(order(unused, { id, work: unreachable, signal: AbortSignal.timeout(100) }), { name: "Rejected" });
  finish.open();
  await Promise.all([first, concurrent]);
  await assert.rejects(order(unused, { id, work: unreachable }), { name: "Replayed" });
  assert.equal(await payments(id), 1);
});

test("a conflict repeats the submission, but not the function", async (t) => {
  const id = randomUUID();
  const work = t.mock.fn(write(locals.postgres.pg));
  conflicts.add(id);
  await order(locals.postgres.pg, { id, work });
  assert.deepEqual([conflicts.size, work.mock.callCount(), await payments(id)], [0, 1, 1]);
});

test("a failure cancels the operations at once, and reaches the caller unchanged", async () => {
  const local = locals.postgres.pg;
  await assertFails(local, (db) => write(local)(db).then(undo), Undo);
  // The function's error may be one that the submission can have too.
  for (const error of [new Replayed({ id: newId(), state: "committed" }), new Rejected("OUTCOME_UNKNOWN", "of another call")])
    await assertFails(
      local,
      () => Promise.reject(error),
      (thrown) => thrown === error,
    );
  await assertFails({ ...local, flush: undo }, write(local), Undo);
  await assertFails({ ...local, transaction: undo }, unreachable, Undo);
  const caller = new AbortController();
  await assertFails(local, (db) => write(local)(db).then(() => caller.abort(new Undo())), Undo, { signal: caller.signal });
});

test("an order request after the check commits nothing", async () => {
  const local = locals.postgres.pg;
  await servers.postgres.query("DELETE FROM line");
  const work = (db, { id }) => write(local)(db).then(() => assent.rollback(id)); // runs the check, as the idle timeout does
  await assert.rejects(assent.reserveFirst(local, event(1), LONG, work), { reason: "IDLE_TIMEOUT" });
  assert.deepEqual(await servers.postgres.query("SELECT n FROM line"), []);
});

test("a Recorder accepts an order key without a warning", async (t) => {
  const emitWarning = t.mock.method(process, "emitWarning");
  const client = new Recorder();
  await client.reserveFirst(locals.postgres.pg, event(1), write(locals.postgres.pg));
  assert.deepEqual([client.submissions[0].operations, emitWarning.mock.callCount()], [event(1), 0]);
});

test("a mistake says what to use instead", async () => {
  const { pg, Drizzle, Prisma } = locals.postgres;
  await assertFails(pg, () => {}, /wrote nothing.*not the pool.*matched a row.*submit only if/);
  await assertFails(pg, () => currentOperations().beforeCommit(() => {}), /or use commit/);
  await assertFails(pg, () => order(pg, { work: unreachable }), /instead of calling reserveFirst/);
  await assertFails(pg, () => assent.commit(pg, unreachable), /cannot begin inside/);
  await assertFails(Drizzle, (db) => void db.transaction(gate).catch(() => {}), /missing await/);
  await assertFails(Prisma, (db) => db.$transaction([db.$executeRawUnsafe(insert(1))]).then(undo), Undo);
  await assert.rejects(
    assent.commit(pg, () => order(pg)),
    /instead of calling reserveFirst/,
  );
  await assert.rejects(
    assent.run(() => order(pg)),
    /instead of calling reserveFirst/,
  );
  for (const options of [{}, { idempotencyKey: "empty" }])
    await assert.rejects(assent.reserveFirst(pg, [], options, unreachable), /no operations to reserve: use commit/);
  await assert.rejects(assent.reserveFirst(pg, payment("a")[0], unreachable), /a list of operations/);
  await assert.rejects(assent.reserveFirst(pg, payment("a"), unreachable, { idempotencyKey: "last" }), {
    name: "UsageError",
    message: /options before the function/,
  });
  for (const reserveFirstLimit of [0, 1.5, "8"]) assert.throws(() => new Assent({ reserveFirstLimit }), /reserveFirstLimit/);
});

test("pg runs the checks and the mark in one round trip", async (t) => {
  const execute = t.mock.fn(locals.postgres.pg.execute);
  await order({ ...locals.postgres.pg, execute }, { work: write(locals.postgres.pg) });
  assert.equal(execute.mock.callCount(), 2); // one precedes the function
});

for (const [orm, adapt] of Object.entries({
  pg: (pool) => localPg("postgres", pool),
  Drizzle: (pool) => localDrizzle("postgres", drizzle(pool)),
  Prisma: (pool) => localPrisma("postgres", new PrismaClient({ adapter: new PrismaPg(pool) })),
})) {
  test(`an exhausted pool of ${orm} cancels the operations, and then recovers`, async () => {
    const pool = await openPool();
    const local = adapt(pool);
    const held = await pool.connect();
    const caller = new AbortController();
    const canceled = assertFails(local, unreachable, Undo, { signal: caller.signal });
    await until(() => pool.waitingCount === 1);
    caller.abort(new Undo());
    await canceled;
    await assertFails(
      local,
      unreachable,
      /NO_CONNECTION at postgres: the pool had no free connection.*reserveFirstLimit.*transaction/,
      {
        idleTimeoutMs: 200,
      },
    );
    held.release();
    assert.deepEqual(await audit(local, (db) => local.execute(db, insert(1))), { error: undefined, stored: [1] });
    assert.equal(pool.idleCount, 1);
  });
}

async function impatientPool() {
  const pool = await openPool();
  pool.options.connectionTimeoutMillis = 20;
  return pool;
}

for (const [limit, open] of Object.entries({
  "pg's connectionTimeoutMillis": async () => localPg("postgres", await impatientPool()),
  "pg's connectionTimeoutMillis under Prisma": async () =>
    localPrisma("postgres", new PrismaClient({ adapter: new PrismaPg(await impatientPool()) })),
  "Prisma's maxWait in a wrapped adapter": async () => {
    const prisma = new PrismaClient({ adapter: new PrismaPg(await openPool()) });
    const local = localPrisma("postgres", prisma, { maxWait: 100, timeout: 240_000 });
    return { ...local, transaction: (work) => local.transaction((db) => work(db)) };
  },
  "Knex's acquireConnectionTimeout": () =>
    localKnex("postgres", openKnex("postgres", { acquireConnectionTimeout: 20, pool: { min: 0, max: 1 }, log: { warn() {} } })),
  "MariaDB's acquireTimeout": () => localPrisma("mysql", openMysqlPrisma("?connectionLimit=1&acquireTimeout=500")),
})) {
  test(`${limit} does not end the wait for a connection`, async (t) => {
    const local = await open();
    const transaction = t.mock.fn(local.transaction);
    const [started, finish] = [gate(), gate()];
    const holder = order(local, { work: (db) => write(local)(db).then(() => (started.open(), finish)) });
    await Promise.race([started, holder]);
    const waiter = order({ ...local, transaction });
    await Promise.race([until(() => transaction.mock.callCount() > 1), waiter]).finally(finish.open);
    await Promise.all([holder, waiter]);
  });
}

test("a burst commits on one connection, whatever the defaults of Prisma's client are", async (t) => {
  const prisma = new PrismaClient({ adapter: new PrismaPg(await openPool()), transactionOptions: { maxWait: 1, timeout: 1 } });
  const local = localPrisma("postgres", prisma);
  const client = new Assent({ endpoints: coordinator.url, reserveFirstLimit: 4, returnEarly: true });
  t.after(() => client.close());
  await servers.postgres.query("DELETE FROM line");
  await Promise.all(Array.from({ length: 24 }, () => client.reserveFirst(local, payment("burst"), LONG, write(local))));
  await client.drain();
  assert.equal(await payments("burst"), 24);
  assert.equal((await servers.postgres.query("SELECT n FROM line")).length, 24);
});

test("a timeout in the options of localPrisma still limits the function", async () => {
  const local = localPrisma("postgres", new PrismaClient({ adapter: new PrismaPg(await openPool()) }), { timeout: 1 });
  await assertFails(local, (db) => until(() => write(local)(db).then(() => false)), { code: "P2028" });
});

test("both calls on the same key and row cost only a timeout", async () => {
  const local = locals.postgres.pg;
  const [hasRow, hasKey] = [gate(), gate()];
  const id = randomUUID();
  await servers.postgres.query("DELETE FROM line");
  const locks = ["line/1"];
  const rowFirst = assent.commit(local, { locks, timeoutMs: 300, tries: 1 }, async (db, operations) => {
    await db.query(insert(1));
    hasRow.open();
    await hasKey;
    operations.push(...payment(id));
  });
  await hasRow;
  const keyFirst = order(local, { id, locks, work: (db) => (hasKey.open(), db.query(insert(1))) });
  await Promise.all([assert.rejects(rowFirst, { name: "Aborted" }), keyFirst]);
  assert.equal(await payments(id), 1);
});

for (const [engine, orm] of EACH) {
  test(`a Recorder stands in for the client with ${orm} on ${engine}`, async () => {
    const local = locals[engine][orm];
    const client = new Recorder();
    client.resultOf = () => 7;
    await servers[engine].query("DELETE FROM line");
    await order(local, { client, id: "a", work: (db, { branches }) => local.execute(db, insert(branches[0].results[0])) });
    await assert.rejects(order(local, { client, id: "a", work: unreachable }), { name: "Replayed" });
    client.refuseNext("bank", "no funds", "insufficient");
    await assert.rejects(order(local, { client, work: unreachable }), { code: "insufficient" });
    await assert.rejects(order(local, { client, work: (db) => write(local)(db).then(undo) }), Undo);
    assert.deepEqual(client.submissions, [{ service: engine, operations: payment("a"), idempotencyKey: "a" }]);
    assert.deepEqual(await servers[engine].query("SELECT n FROM line"), [{ n: 7 }]);
  });
}

test("a Recorder leaves the constraints of a test's transaction deferred", async () => {
  const { Knex: outermost } = locals.postgres;
  const inTest = outermost.transaction(async (outer) => {
    await outer.raw("CREATE TEMPORARY TABLE once (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)");
    await order({ ...outermost, transaction: (work) => outer.transaction(work) }, { client: new Recorder() });
    await outer.raw("INSERT INTO once VALUES (1), (1)");
    await undo();
  });
  await assert.rejects(inTest, Undo);
});
