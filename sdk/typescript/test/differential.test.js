// An application behaves the same inside Assent as inside its own transaction. This runs each program of
// differential/programs.js in its library's plain transaction and in every way of taking part, with a commit and an abort.
// It compares the value, the error, the data, the hooks, the log and the connection's state.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, describe, mock, test } from "node:test";
import { Aborted, Assent, participant, Refusal } from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { createConnection } from "mysql2/promise";
import { Client } from "pg";
import { z } from "zod";
import { openLibrary } from "./differential/libraries.js";
import { programs } from "./differential/programs.js";
import { expectUndo, Undo, undo } from "./scenarios.js";
import { createDatabase, listen, serverUrl, until } from "./support.js";

const LONG = { timeoutMs: 240_000, idleTimeoutMs: 240_000 };
const ORMS = ["Drizzle", "Prisma", "Knex", "Kysely", "TypeORM", "Sequelize"];
const LIBRARIES = {
  postgres: ["pg", ...ORMS],
  mysql: ["mysql2", ...(process.env.ASSENT_TEST_MATRIX === "whole" ? ORMS : [])],
};
const SETTINGS = ["search_path", "app.tenant", "role", "lock_timeout", "statement_timeout", "default_transaction_isolation"];

const cleanups = [];
const defer = (...more) => cleanups.push(...more);
/** By engine, which is also the name of its agent. */
const servers = {};
/** The transactions of the running cell. */
const transactions = new Set();
/** What the bank awaits before it refuses. */
let beforeRefusal;
let coordinator, assent, bank;

async function startPostgres() {
  const shop = await createDatabase(`CREATE TABLE price (amount int PRIMARY KEY); INSERT INTO price VALUES (1), (2);
    CREATE TABLE orders (id text PRIMARY KEY, price int REFERENCES price DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE payments (id text); CREATE SCHEMA tenant; CREATE TABLE tenant.orders (LIKE orders)`);
  const rival = new Client(shop.dsn);
  await rival.connect();
  defer(shop.drop, () => rival.end());
  const column = async (text) => (await shop.pool.query({ text, rowMode: "array" })).rows.flat();
  const takeOrders = () =>
    column(`WITH a AS (DELETE FROM orders RETURNING id || ' ' || price), b AS (DELETE FROM tenant.orders RETURNING 'tenant ' || id)
      TABLE a UNION ALL TABLE b`);
  return { ...shop, rival, column, takeOrders, takePayments: () => column("DELETE FROM public.payments RETURNING id") };
}

async function startMysql() {
  const url = new URL(serverUrl("ASSENT_TEST_MARIADB_DSN"));
  const admin = await createConnection({ uri: url.href, multipleStatements: true, rowsAsArray: true });
  const name = (url.pathname = `typescript_${randomUUID().slice(0, 8)}`);
  await admin.query(`CREATE DATABASE ${name}; USE ${name};
    CREATE TABLE orders (id varchar(20) PRIMARY KEY, price int); CREATE TABLE payments (id text)`);
  defer(() => admin.query(`DROP DATABASE ${name}`).then(() => admin.end()));
  const column = async (text) => (await admin.query(text))[0].flat();
  const takeOrders = () => column("DELETE FROM orders RETURNING concat(id, ' ', price)");
  return { dsn: url.href, column, takeOrders, takePayments: () => column("DELETE FROM payments RETURNING id") };
}

async function serve(name, database, define) {
  const server = await listen();
  const service = participant(name, database, { url: server.url, coordinator: { endpoints: coordinator.url }, onError() {} });
  define(service);
  server.server.on("request", service.node);
  defer(server.close, () => service.close());
  await service.register();
}

async function storePayment(db, id, call) {
  transactions.add(call.transaction);
  if (id !== "refuse") return void (await db.query("INSERT INTO payments VALUES ($1)", [id]));
  await beforeRefusal?.();
  throw new Refusal("declined");
}

before(async () => {
  servers.postgres = await startPostgres();
  servers.mysql = await startMysql();
  bank = await createDatabase("CREATE TABLE payments (id text)");
  coordinator = await startCoordinator();
  assent = new Assent({ endpoints: coordinator.url });
  defer(bank.drop, coordinator.stop, () => assent.close());
  await Promise.all(Object.entries(servers).map(([engine, { dsn }]) => coordinator.startAgent(engine, dsn)));
  const refund = (db, id) => db.query("DELETE FROM payments WHERE id = $1", [id]);
  await serve("bank", fromPg(bank.pool), (service) =>
    service
      .operation("pay", z.string(), storePayment)
      .action("notify", z.string(), storePayment)
      .action("charge", z.string(), storePayment, { undo: refund }),
  );
  mock.method(process, "emitWarning", () => {}); // frameworks.test.js covers the warnings
});

after(async () => {
  for (const cleanup of cleanups.toReversed()) await cleanup();
});

/** Returns a client with own branches, and a participant whose handlers call `handle`. */
async function openBranches(library, isolation) {
  const own = library.own({ service: "postgres", isolation });
  const branches = { service: `shop-${randomUUID()}`, client: new Assent({ endpoints: coordinator.url, own }) };
  const handle = (db, _payload, call) => (transactions.add(call.transaction), branches.handle(db));
  defer(() => branches.client.close());
  await serve(branches.service, own, (service) =>
    service
      .operation("run", z.any(), handle)
      .action("run", z.any(), handle, { undo() {} })
      .action("revert", z.any(), () => {}, { undo: (db, payload, _result, call) => handle(db, payload, call) }),
  );
  return branches;
}

const lastPayment = (aborts) => ({ service: "bank", payload: aborts ? "refuse" : "last" });

function stepsOf(tx) {
  transactions.add(tx.id);
  return {
    pay: (_db, id) => tx.defer("bank", id),
    notify: (_db, id) => tx.afterCommit("bank", "notify", id),
    charge: (_db, id) => tx.act("bank", "charge", id),
    lock: () => tx.lock([{ service: "bank", key: "any" }]),
  };
}

/**
 * Runs `work` in the first call of a handler, and throws as a plain transaction would. The coordinator repeats a call that has
 * failed, so `repeat` ends the later ones.
 */
async function inHandler(branches, work, repeat, submit) {
  let calls = 0;
  let failure;
  branches.handle = (db) => (++calls > 1 ? repeat() : work(db).catch((error) => Promise.reject((failure = error))));
  const [{ reason }] = await Promise.allSettled([submit().finally(settled)]);
  if (failure ?? reason) throw failure ?? reason;
  if (calls > 1) throw new Aborted("undo");
}

const refuse = () => Promise.reject(new Refusal("failed"));
const thenUndo = (work, aborts) => (db) => work(db).then(() => (aborts ? undo() : undefined));

/** Each way runs `work(db, steps)`. With `aborts`, the transaction then fails as late as the way allows. */
const LOCAL_WAYS = {
  commit: ({ library }, work, aborts) =>
    assent.commit(library.local, LONG, async (db, operations) => {
      const pay = async (_db, payload) => void operations.push({ service: "bank", payload });
      const notify = async (_db, payload) => void operations.push({ service: "bank", action: "notify", payload });
      await work(db, { pay, notify });
      operations.push(lastPayment(aborts));
    }),
  reserveFirst: ({ library }, work, aborts) => assent.reserveFirst(library.local, [lastPayment()], LONG, thenUndo(work, aborts)),
};

const BRANCH_WAYS = {
  "own branch": ({ branches }, work, aborts) =>
    branches.client.run({ ...LONG, locks: ["orders"] }, async (tx) => {
      await work(tx.db, stepsOf(tx));
      await tx.do([lastPayment(aborts)]);
    }),
  join: ({ branches }, work, aborts) =>
    assent.run(LONG, async (caller) => {
      await branches.client.join(caller.headers(), { locks: ["orders"] }, (db, tx) => work(db, stepsOf(tx)));
      await caller.do([lastPayment(aborts)]);
    }),
  operation({ branches }, work, aborts) {
    beforeRefusal = () => until(async () => (await servers.postgres.prepared()).length > 0);
    const operations = [{ service: branches.service, payload: {} }, lastPayment(aborts)];
    return inHandler(branches, work, refuse, () => assent.submit(operations, { timeoutMs: LONG.timeoutMs }));
  },
  // An action and an undo commit at once, so only their own failure aborts them.
  action({ branches }, work, aborts) {
    const operations = [{ service: branches.service, action: "run", payload: {} }, lastPayment()];
    return inHandler(branches, thenUndo(work, aborts), refuse, () => assent.submit(operations, { timeoutMs: LONG.timeoutMs }));
  },
  async undo({ branches }, work, aborts) {
    const revert = () =>
      assent.run(LONG, (tx) => (transactions.add(tx.id), tx.act(branches.service, "revert", {}).then(undo))).catch(expectUndo);
    await inHandler(branches, thenUndo(work, aborts), () => {}, revert);
    await bank.pool.query("INSERT INTO payments VALUES ('last')"); // which an aborted transaction cannot make
  },
};

/** The payments of a plain transaction are rows of its own. */
function runPlain({ library, engine }, work, aborts) {
  const table = engine === "postgres" ? "public.payments" : "payments";
  const pay = async (db, id) => void (await library.query(db, `INSERT INTO ${table} VALUES ('${id}')`));
  const steps = { pay, notify: pay, charge: pay, lock: async () => {} };
  return library.plain(thenUndo((db) => work(db, steps, () => pay(db, "last")), aborts));
}

const isDelivered = ({ when, state }) => when !== "after_commit" || state === "done";
const hasEnded = ({ state, branches = [] }) => state === "aborted" || (state === "committed" && branches.every(isDelivered));

async function settled() {
  for (const id of transactions) await until(() => assent.get(id).then(hasEnded));
  transactions.clear();
}

/** Returns what an application's `catch` can test: the class, and the codes of the error or its cause. */
function describeError(error) {
  if (error instanceof Aborted || error instanceof Undo) return "Aborted";
  const codes = [error.cause?.code, error.cause?.kind, Object.hasOwn({ ...error }, "code") && error.code, error.parent?.code];
  return [error.constructor.name, ...codes].filter(Boolean).join(" ");
}

/** Returns the settings of the library's connection that differ from their defaults, and resets them. */
async function takeSession({ library, engine }) {
  if (engine !== "postgres") return {};
  const changed = {};
  await library.plain(async (db) => {
    const list = SETTINGS.map((name) => `coalesce(current_setting('${name}', true), '') AS "${name}"`).join(", ");
    const [settings] = await library.query(db, `SELECT ${list}`);
    library.defaults ??= settings;
    for (const name of SETTINGS) if (settings[name] !== library.defaults[name]) changed[name] = settings[name];
    if (Object.keys(changed).length > 0) await library.query(db, "RESET ALL");
  });
  return changed;
}

/** Runs one cell of the table. */
async function observe(setup, program, way, aborts) {
  const { library, engine } = setup;
  const server = servers[engine];
  const seen = { value: undefined, error: undefined, hooks: [], logged: [] };
  const pending = [];
  const app = {
    ...library,
    way,
    rival: server.rival,
    awaitLater: (promise) => pending.push(Promise.allSettled([promise])),
    note: async (hook) => void seen.hooks.push(`${hook}, ${(await server.column("SELECT id FROM orders")).length} visible`),
  };
  async function work(db, steps, payLast) {
    seen.value = await program.run(db, Object.assign(app, steps));
    if (!program.failsAtCommit) await payLast?.();
  }

  if (program.session) await library.plain(async (db) => void (await library.query(db, program.session)));
  if (program.subscriber) library.source.subscribers.push(program.subscriber(app));
  const logs = ["error", "warn"].map((level) => mock.method(console, level, () => {}));
  beforeRefusal = undefined;
  try {
    await ({ ...LOCAL_WAYS, ...BRANCH_WAYS }[way] ?? runPlain)(setup, work, aborts);
  } catch (error) {
    Object.assign(seen, { value: undefined, error: describeError(error) });
  }
  while (pending.length > 0) await pending.shift();
  await settled();
  seen.logged = logs[0].mock.calls.map((call) => describeError(call.arguments.at(-1)));
  for (const log of logs) log.mock.restore();
  if (program.subscriber) library.source.subscribers.pop();

  const session = await takeSession(setup); // which would also commit a transaction that was left open
  const [orders, own, paid] = await Promise.all([
    server.takeOrders(),
    server.takePayments(),
    bank.value("WITH taken AS (DELETE FROM payments RETURNING id) SELECT ARRAY(TABLE taken)"),
  ]);
  return { ...seen, session, orders: orders.toSorted(), payments: [...own, ...paid].toSorted() };
}

async function compare(name, setup, program, ways) {
  const committing = new Set(ways);
  for (const aborts of [false, true]) {
    const plain = await observe(setup, program, "plain", aborts);
    if (!aborts) assert.deepEqual(plain, { ...plain, ...program.expected });
    for (const way of committing) {
      const cell = `${way}, ${aborts ? "abort" : "commit"}`;
      const differences = program.differences?.({ library: name, way, aborts }) ?? {};
      if (Object.keys(differences).length > 0) assert.notDeepEqual({ ...plain, ...differences }, plain, `${cell}: no difference`);
      const seen = await observe(setup, program, way, aborts);
      assert.deepEqual({ cell, ...seen }, { cell, ...plain, ...differences });
      if (seen.error) committing.delete(way); // it has no commit that could be aborted
    }
  }
}

for (const [engine, names] of Object.entries(LIBRARIES)) {
  for (const name of names) {
    void describe(`${name} on ${engine}`, () => {
      const hasBranches = engine === "postgres" && ["pg", "Drizzle", "Prisma", "Kysely"].includes(name);
      const offered = Object.keys({ ...LOCAL_WAYS, ...(hasBranches && BRANCH_WAYS) });
      const shared = new Map();
      let library;

      before(async () => {
        library = await openLibrary(name, { engine, dsn: servers[engine].dsn, defer });
        await takeSession({ library, engine });
      });

      async function setUp({ extension, isolation }) {
        if (extension) {
          const extended = { ...library.extend(extension(library.prisma)), defaults: library.defaults };
          return { engine, library: extended, branches: await openBranches(extended) };
        }
        if (hasBranches && !shared.has(isolation)) shared.set(isolation, await openBranches(library, isolation));
        return { engine, library, branches: shared.get(isolation) };
      }

      for (const [title, program] of Object.entries(programs)) {
        const { engines = [engine], libraries = [name], ways: wanted = offered } = program.only ?? {};
        const ways = offered.filter((way) => wanted.includes(way));
        if (engines.includes(engine) && libraries.includes(name) && ways.length > 0)
          test(title, { timeout: 240_000 }, async () => compare(name, await setUp(program), program, ways));
      }
    });
  }
}
