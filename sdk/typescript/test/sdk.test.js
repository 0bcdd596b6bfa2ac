// What the conformance suites cannot see: the API's own shape, its guards, and registration with a real coordinator.
import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { hash, randomUUID } from "node:crypto";
import { createServer, Socket } from "node:net";
import { Readable } from "node:stream";
import { after, before, test } from "node:test";
import { Assent, newId, participant, Refusal } from "@assent-tx/sdk";
import { fromDrizzle } from "@assent-tx/sdk/drizzle";
import { fromAdapter, fromPg } from "@assent-tx/sdk/pg";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { eq, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { integer, pgTable, text } from "drizzle-orm/pg-core";
import express from "express";
import { Client, Pool } from "pg";
import oldest from "pg-oldest";
import { z } from "zod";
import { Api } from "../dist/api.js";
import { Registrar } from "../dist/registrar.js";
import { cleanupsOf, createDatabase, gate, listen, serverUrl, until } from "./support.js";

const orders = pgTable("orders", { id: text(), unitPrice: integer() });
const services = [];
let coordinator, shop, bank, db, assent, plain, app, server;

function define(name, path = `/${name}`, pool = bank.pool, onError) {
  const service = participant(name, fromPg(pool), {
    url: server.url + path,
    onError,
    coordinator: { endpoints: coordinator.url },
  });
  app.use(path, service.node);
  services.push(service);
  return service;
}

const log = (handle, entry) => handle.query("INSERT INTO log (entry) VALUES ($1)", [entry]).then(() => entry);
const logged = (prefix) => bank.value("SELECT string_agg(entry, ',' ORDER BY n) FROM log WHERE starts_with(entry, $1)", prefix);
const insert = (handle, id) => handle.query("INSERT INTO orders (id) VALUES ($1)", [id]);
const exists = (id) => shop.value("SELECT EXISTS (SELECT FROM orders WHERE id = $1)", id);
const settled = () => until(async () => (await shop.prepared()).length + (await bank.prepared()).length === 0);
const serviceAt = async (name) => (await fetch(`${coordinator.url}/v1/services/${name}`)).json();
const misuse = (message) => ({ name: "UsageError", message });

before(async () => {
  shop = await createDatabase("CREATE TABLE orders (id text PRIMARY KEY, unit_price int)", { max: 4 });
  bank = await createDatabase(
    "CREATE TABLE account (id int, balance int); INSERT INTO account VALUES (1, 100); CREATE TABLE log (n serial, entry text)",
  );
  coordinator = await startCoordinator();
  await coordinator.startAgent("shop-db", shop.dsn);
  db = drizzle(shop.pool, { schema: { orders }, casing: "snake_case" });
  assent = new Assent({ endpoints: coordinator.url, own: fromDrizzle(db, { service: "shop-db" }) });
  plain = new Assent({ endpoints: coordinator.url, own: fromPg(shop.pool, { service: "shop-db" }) });
  app = express();
  server = await listen(app);
  await define("bank")
    .operation("debit", z.object({ account: z.int(), amount: z.int().positive() }), async (handle, d) => {
      const { rowCount } = await handle.query("UPDATE account SET balance = balance - $1 WHERE id = $2 AND balance >= $1", [
        d.amount,
        d.account,
      ]);
      if (!rowCount) throw new Refusal("insufficient funds");
    })
    .register();
  await define("mail")
    .action("receipt", z.object({ to: z.string() }), (handle, { to }) => log(handle, to))
    .action("seat.book", z.string(), log, { undo: (handle, _seat, result) => log(handle, `${result} undone`) })
    .register();
});

after(async () => {
  await Promise.all(services.map((service) => service.close()));
  await coordinator?.stop();
  server?.close();
  await Promise.all([shop?.drop(), bank?.drop()]);
});

test("an order, its payment and its receipt commit together", async () => {
  const place = (order) =>
    assent.run({ locks: [`orders/${order.id}`] }, async (tx) => {
      await tx.db.insert(orders).values(order);
      await tx.defer("bank", { account: order.account, amount: order.price }, { locks: [`accounts/${order.account}`] });
      await tx.afterCommit("mail", "receipt", { to: order.email });
    });
  await assert.rejects(place({ id: "piano", account: 1, price: 9000, email: "to:piano" }), {
    name: "Aborted",
    service: "bank",
    message: /insufficient funds/,
  });
  await assert.rejects(place({ id: "gift", account: 1, price: -1, email: "to:gift" }), {
    reason: "VOTED_NO",
    message: /invalid payload: amount/,
  });
  await assert.rejects(place({ id: "pen", account: 1, price: 1 }), { reason: "ACTION_REFUSED", message: /invalid payload: to/ });
  await place({ id: "book", account: 1, price: 30, email: "to:book" });
  await until(() => logged("to:"));
  await settled();
  assert.equal(await logged("to:"), "to:book");
  assert.equal(await bank.value("SELECT balance FROM account"), 70);
  assert.deepEqual(await Promise.all(["piano", "gift", "pen", "book"].map(exists)), [false, false, false, true]);
});

test("an own branch fails if it locks a key after its snapshot, even if it catches the error", async () => {
  const client = (isolation, from = fromPg, source = shop.pool) =>
    new Assent({ endpoints: coordinator.url, own: from(source, { service: "shop-db", isolation }) });
  for (const [isolation, locks, service, key, isLate] of [
    ["repeatable read", ["a"], "shop-db", "b", true],
    ["serializable", ["a/1"], "shop-db", "a/10", true],
    ["serializable", ["a/1"], "shop-db", "a", true],
    ["serializable", ["a"], "shop-db", "/", true],
    [undefined, ["a"], "shop-db", "b", false],
    ["serializable", [{ key: "a", mode: "shared" }], "shop-db", "a", false],
    ["serializable", ["a"], "shop-db", "a/1/x", false],
    ["serializable", ["/"], "shop-db", "b", false],
    ["serializable", [], "shop-db", "b", false],
    ["serializable", ["a"], "bank", "b", false],
  ]) {
    const run = client(isolation).run({ locks }, (tx) => tx.lock([{ service, key }]).catch(() => {}));
    await (isLate ? assert.rejects(run, misuse(/^locked a key after its snapshot/), JSON.stringify([locks, key])) : run);
  }

  const joiner = client("serializable", fromDrizzle, db);
  const outsideRun = AsyncResource.bind((work) => work());
  const lockLate = (_db, tx) => tx.lock([{ service: "shop-db", key: "b" }]);
  const join = (tx) => outsideRun(() => joiner.join(tx.headers(), { locks: ["a"] }, lockLate));
  const caller = plain.run((tx) => assert.rejects(join(tx), misuse(/snapshot: the own branch of shop-db .* under b:/)));
  await assert.rejects(caller, { name: "Aborted" });
});

test("an idempotency key that cannot take effect is rejected", async () => {
  for (const idempotencyKey of [undefined, null, 4711, "order/\ud800"]) {
    const invalid = { reason: "INVALID_FIELD", message: /idempotency key must be/ };
    await assert.rejects(plain.run({ idempotencyKey }, assert.fail), invalid);
    await assert.rejects(plain.submit([], { idempotencyKey }), invalid);
  }
  const join = AsyncResource.bind((headers) => plain.join(headers, { locks: ["orders/1"], idempotencyKey: "k" }, assert.fail));
  const caller = plain.run((tx) => assert.rejects(join(tx.headers()), misuse(/cannot take an idempotency key/)));
  await assert.rejects(caller, { name: "Aborted" });
});

test("a join with an unknown option aborts the transaction", async () => {
  const join = AsyncResource.bind((headers) => plain.join(headers, { locks: ["orders/1"], lenient: true }, assert.fail));
  const caller = plain.run((tx) => assert.rejects(join(tx.headers()), misuse(/no option lenient/)));
  await assert.rejects(caller, { name: "Aborted" });
});

test("a call that is canceled while it waits for its idempotency key can be repeated", async (t) => {
  let caller;
  const node = await listen((request, response) =>
    request.method === "POST" ? caller.abort() : response.setHeader("assent-cluster", "c").end("{}"),
  );
  t.after(node.close);
  const client = new Assent({ endpoints: node.url });
  t.after(() => client.close());
  const options = () => ({ idempotencyKey: "k", signal: (caller = new AbortController()).signal });
  const message = /repeat the call with the same idempotency key/;
  await assert.rejects(client.run(options(), assert.fail), { name: "Rejected", reason: "CANCELED", message });
  await assert.rejects(client.submit([], options()), { name: "OutcomeUnknown", message });
});

test("a forgotten await is noticed if the ORM sends its query late", async () => {
  const lazy = {
    run: (client, work) =>
      work(async (id) => {
        await new Promise(process.nextTick);
        await insert(client, id);
      }),
  };
  const client = new Assent({ endpoints: coordinator.url, own: fromAdapter(shop.pool, lazy, { service: "shop-db" }) });
  const outcome = await client
    .run({ locks: ["orders/lazy"] }, (tx) => void tx.db("lazy").catch(() => {}))
    .catch((error) => error);
  client.close();
  await settled();
  // A query that happens to finish before the check is part of the commit.
  if (outcome) assert.match(outcome.message, /without awaiting/);
  assert.equal(await exists("lazy"), !outcome);
});

test("an undo gets the action's result, and run rethrows the function's error", async () => {
  const failure = new Error("sold out");
  const run = assent.run(async (tx) => {
    assert.equal(await tx.act("mail", "seat.book", "seat 1"), "seat 1");
    throw failure;
  });
  await assert.rejects(run, (error) => error === failure);
  await until(async () => (await logged("seat")) === "seat 1,seat 1 undone");
});

test("the Drizzle handle has the schema, the casing and savepoints", async () => {
  const found = await assent.run({ locks: ["orders/drizzle"] }, async (tx) => {
    await tx.db.insert(orders).values({ id: "drizzle", unitPrice: 7 });
    await assert.rejects(tx.db.transaction((inner) => inner.insert(orders).values({ id: "drizzle" })));
    return tx.db.query.orders.findFirst({ where: eq(orders.id, "drizzle") });
  });
  assert.deepEqual(found, { id: "drizzle", unitPrice: 7 });
  await until(() => exists("drizzle"));
});

test("Drizzle writes that run inside another statement, or prepared, count as awaited", async () => {
  await assent.run({ locks: ["orders"] }, async (tx) => {
    const added = tx.db.$with("added").as(tx.db.insert(orders).values({ id: "with" }).returning());
    await tx.db.with(added).select().from(added);
    await tx.db
      .with(tx.db.$with("o").as(tx.db.select().from(orders)))
      .update(orders)
      .set({ unitPrice: 1 })
      .where(sql`false`);
    const insertOrder = tx.db.insert(orders);
    await insertOrder.values({ id: "prepared" }).prepare("add").execute();
    await insertOrder.select(sql`SELECT 'selected', 1`);
    await tx.db.execute(tx.db.delete(orders).where(sql`false`));
  });
  await settled();
  assert.deepEqual(await Promise.all(["with", "prepared", "selected"].map(exists)), [true, true, true]);
});

for (const [what, forget] of Object.entries({
  "a step": (tx) => void tx.defer("bank", { account: 1, amount: 1 }),
  "a step that has been rejected": async (tx) => {
    void tx.defer("unregistered", {});
    await assert.rejects(tx.defer("unregistered", {}), { reason: "UNKNOWN_SERVICE" });
  },
  "a Drizzle write": (tx) => void tx.db.delete(orders),
  "raw SQL in Drizzle": (tx) => void tx.db.execute(sql`DELETE FROM orders`),
  "a Drizzle write in a savepoint": (tx) => tx.db.transaction(async (inner) => void inner.delete(orders)),
  "a savepoint that is between statements": (tx) =>
    new Promise((resolve) => void tx.db.transaction(() => new Promise(() => resolve()))),
  "a Drizzle write with a WITH clause": (tx) => void tx.db.with(tx.db.$with("o").as(tx.db.select().from(orders))).delete(orders),
  "a Drizzle write before one that is inspected": async (tx) => {
    void tx.db.delete(orders);
    const other = tx.db.delete(orders).where(eq(orders.id, "none"));
    other.toSQL();
    await other;
  },
  "a running query": (tx) => void tx.db.delete(orders).catch(() => {}),
})) {
  test(`not awaiting ${what} rolls back`, async () => {
    let id;
    const run = assent.run({ locks: ["/"] }, async (tx) => {
      id = tx.id;
      await tx.db.insert(orders).values({ id });
      await forget(tx);
    });
    await assert.rejects(run, misuse(/missing await/));
    assert.equal((await assent.get(id)).abort.reason, "CLIENT_ROLLBACK");
    assert.equal(await exists(id), false);
  });
}

test("handles throw once their function has returned", async () => {
  const tx = await plain.run({ locks: ["orders/late"] }, (handle) => handle);
  assert.throws(() => insert(tx.db, "late"), misuse(/after its function returned/));
  assert.throws(() => tx.defer("bank", {}), misuse(/after the function/));
});

for (const end of ["COMMIT", "ROLLBACK"]) {
  test(`no statement commits by itself after a ${end}`, async () => {
    const run = plain.run({ locks: ["orders"] }, (tx) =>
      Promise.all([insert(tx.db, "before"), tx.db.query(end).catch(() => {}), insert(tx.db, "after")]),
    );
    await assert.rejects(run, misuse(/would commit by itself/));
    assert.deepEqual([await exists("before"), await exists("after")], [false, false]);
  });
}

test("a connection that breaks fails its transaction, but not the process", async () => {
  const run = plain.run({ locks: ["orders/broken"] }, async (tx) => {
    const { rows } = await tx.db.query("SELECT pg_backend_pid() AS pid");
    await shop.value("SELECT pg_terminate_backend($1)", rows[0].pid);
    await until(async () => !(await shop.value("SELECT count(*)::int FROM pg_stat_activity WHERE pid = $1", rows[0].pid)));
  });
  await assert.rejects(run, /connection/i);
  await plain.run({ locks: ["orders/broken"] }, (tx) => insert(tx.db, "broken"));
});

test("a connection whose enter fails does not return to the pool inside its transaction", async (t) => {
  // The server sends an error and the new transaction status separately. This stream always delivers them apart.
  class Slow extends Socket {
    push(chunk) {
      const status = chunk?.indexOf("Z\0\0\0\x05E") ?? -1;
      if (status < 0) return super.push(chunk);
      setTimeout(() => super.push(chunk.subarray(status)), 50);
      return super.push(chunk.subarray(0, status));
    }
  }
  const database = await createDatabase("SELECT", { max: 2, stream: () => new Slow() });
  t.after(database.drop);
  const service = participant("dropped", fromPg(database.pool), { url: server.url, onError: () => {} });
  app.use("/dropped", service.operation("a", z.any(), assert.fail).node);
  assert.equal((await fetch(`${server.url}/dropped/in-doubt`)).status, 200);
  await database.pool.query("DROP SCHEMA assent_v1 CASCADE");
  const response = await fetch(`${server.url}/dropped/prepare`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: '{"operations":[]}',
  });
  assert.equal(response.status, 503);
  assert.equal(await database.value("SELECT 1"), 1);
});

test("a repeated vote without results is not pending", async (t) => {
  const database = await createDatabase("SELECT");
  const service = participant("seats", fromPg(database.pool), { url: server.url }).operation("book", z.any(), () => {});
  cleanupsOf(t)(database.drop, () => service.close());
  app.use("/seats", service.node);
  const payload = { op: "book" };
  const call = { transaction: newId(), cluster: "a".repeat(32), branch: 1, service: "seats", phase: "prepare", count: 1 };
  const body = JSON.stringify({ ...call, operations: [{ payload }], digest: hash("sha256", JSON.stringify(payload)) });
  for (let calls = 0; calls < 2; calls++) {
    const response = await fetch(`${server.url}/seats/prepare`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body,
    });
    assert.deepEqual(await response.json(), { vote: "yes" });
  }
});

test("more transactions than connections queue, and leave the pool usable", async () => {
  const ids = Array.from({ length: 8 }, () => randomUUID());
  await Promise.all(
    ids.map((id) => plain.run({ locks: [`orders/${id}`] }, async (tx) => (await exists(id)) || insert(tx.db, id))),
  );
  await settled();
  assert.equal(await shop.value("SELECT count(*)::int FROM orders WHERE id = ANY ($1)", ids), ids.length);
});

test("joined work commits with its messages, in order", async () => {
  await assent.run(async (tx) => {
    await plain.join(new Headers(tx.headers()), { locks: ["orders/joined"] }, async (handle, joined) => {
      await insert(handle, "joined");
      const reused = {};
      await Promise.all(
        [1, 2, 3].map((n) => joined.afterCommit("mail", "receipt", Object.assign(reused, { to: `joined:${n}` }), { order: "a" })),
      );
    });
    assert.equal(await exists("joined"), false);
  });
  await until(() => logged("joined:3"));
  assert.equal(await logged("joined:"), "joined:1,joined:2,joined:3");
  assert.equal(await exists("joined"), true);
});

for (const key of ["orders/twice", "orders/other"]) {
  test(`a second join with ${key} aborts the transaction, even if its error is caught`, async () => {
    const run = assent.run(async (tx) => {
      await plain.join(tx.headers(), { locks: ["orders/twice"] }, (handle) => insert(handle, "twice"));
      await assert.rejects(plain.join(tx.headers(), { locks: [key] }, assert.fail), misuse(/already joined/));
    });
    await assert.rejects(run, { name: "Aborted" });
    await settled();
    assert.equal(await exists("twice"), false);
  });
}

test("a charge that lands after the abort is refunded", async () => {
  const [reachable, refunded] = [gate(), gate()];
  const keys = new Set();
  async function charge(_cents, call) {
    const first = keys.size === 0;
    keys.add(call.idempotencyKey);
    if (first) throw new Error("the provider timed out");
    await reachable;
    return { at: new Date(0) };
  }
  await define("cards")
    .externalAction("charge", z.int(), charge, { undo: (...args) => refunded.open(args) })
    .register();
  const id = newId();
  await assert.rejects(assent.submit([{ service: "cards", action: "charge", payload: 250, attempts: 1 }], { id }), {
    name: "Aborted",
  });
  assert.equal((await assent.get(id)).branches[0].state, "undoing");
  reachable.open();
  await until(async () => (await assent.get(id)).branches[0].state === "undone");
  const [cents, result, call] = await refunded;
  assert.deepEqual([cents, result], [250, { at: "1970-01-01T00:00:00.000Z" }]);
  assert.deepEqual([...keys], [call.doKey]);
  assert.notEqual(call.idempotencyKey, call.doKey);
});

for (const [version, Base] of [
  ["current", Pool],
  ["oldest", oldest.Pool],
]) {
  test(`with the ${version} pg, a participant prepares and commits while the application holds its whole pool`, async (t) => {
    const defer = cleanupsOf(t);
    const database = await createDatabase("CREATE SCHEMA app; CREATE TABLE app.orders (id text)");
    const { hostname: host, port, username: user, password, pathname } = new URL(database.dsn);
    const settings = { host, port, user, password: decodeURIComponent(password) || "unused", database: pathname.slice(1) };
    class AppPool extends Base {
      constructor(config) {
        super({ ...config.postgres, max: 2, application_name: "app" });
      }
    }
    const passwords = new Set();
    const pool = new AppPool({ postgres: settings }).on("connect", (client) => {
      passwords.add(client.password);
      void client.query("SET search_path = app");
    });
    const held = [await pool.connect(), await pool.connect()];
    const service = define(version, `/${version}`, pool).operation(
      "add",
      z.string(),
      async (handle, id) => void (await insert(handle, id)),
    );
    defer(
      database.drop,
      () => pool.end(),
      () => held.forEach((client) => client.release()),
      () => service.close(),
    );
    await service.register();
    async function commit(id) {
      await plain.run({ locks: ["orders/full"] }, (tx) => tx.defer(version, id));
      await until(() => database.value("SELECT true FROM app.orders WHERE id = $1", id));
    }
    const extra = `FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'app' AND pid NOT IN (${held.map((client) => client.processID)})`;
    await commit("first");
    await database.value(`SELECT pg_terminate_backend(pid) ${extra}`);
    await commit("after reconnecting");
    assert.deepEqual([...passwords], [settings.password]);

    await service.close();
    assert.equal((await fetch(`${server.url}/${version}/in-doubt`)).status, 200);
    await until(async () => (await database.value(`SELECT count(*)::int ${extra}`)) === 0);
  });
}

test("the oldest pg reuses its connections, and sends nothing after a ROLLBACK", async (t) => {
  const pool = new oldest.Pool({ connectionString: shop.dsn });
  t.after(() => pool.end());
  const client = new Assent({ endpoints: coordinator.url, own: fromDrizzle(drizzle(pool), { service: "shop-db" }) });
  const run = (...statements) =>
    client.run({ locks: ["orders"] }, async (tx) => {
      for (const statement of statements) await tx.db.execute(statement);
    });
  await run("INSERT INTO orders VALUES ('oldest')");
  await assert.rejects(run("ROLLBACK", "INSERT INTO orders VALUES ('escaped')"), ({ cause }) =>
    /would commit by itself/.test(cause),
  );
  await settled();
  assert.deepEqual([await exists("oldest"), await exists("escaped"), pool.idleCount], [true, false, 1]);
});

test("dropped tables are reported, and not recreated", async (t) => {
  const database = await createDatabase("SELECT");
  const service = define("migrated", "/migrated", database.pool, () => {}).operation("a", z.any(), assert.fail);
  cleanupsOf(t)(database.drop, () => service.close());
  assert.equal((await fetch(`${server.url}/migrated/in-doubt`)).status, 200);
  await database.pool.query("DROP TABLE assent_outcome, assent_watermark, assent_cluster");
  const missing = { reason: "TABLES_MISSING", hint: /migrations\.md/ };
  await assert.rejects(service.register(), missing);
  const response = await fetch(`${server.url}/migrated/in-doubt`);
  assert.equal(response.status, 503);
  assert.match(await response.text(), /TABLES_MISSING/);
  const client = new Assent({ endpoints: coordinator.url, own: fromPg(database.pool, { service: "shop-db" }) });
  await assert.rejects(client.run({ locks: ["a"] }, assert.fail), missing);
});

test("a table without its key is not reported as missing", async (t) => {
  const database = await createDatabase("SELECT");
  const service = define("keyless", "/keyless", database.pool, () => {}).operation("a", z.any(), assert.fail);
  cleanupsOf(t)(database.drop, () => service.close());
  assert.equal((await fetch(`${server.url}/keyless/in-doubt`)).status, 200);
  await database.pool.query("ALTER TABLE assent_outcome DROP CONSTRAINT assent_outcome_pkey");
  const incomplete = /TABLES_INCOMPLETE.*ADD PRIMARY KEY/;
  const client = new Assent({ endpoints: coordinator.url, own: fromPg(database.pool, { service: "shop-db" }) });
  await assert.rejects(client.run({ locks: ["a"] }, assert.fail), misuse(incomplete));
  const restarted = define("keyless", "/restarted", database.pool, () => {}).operation("a", z.any(), assert.fail);
  try {
    const response = await fetch(`${server.url}/restarted/in-doubt`);
    assert.equal(response.status, 503);
    assert.match(await response.text(), incomplete);
    await assert.rejects(restarted.register(), misuse(incomplete));
  } finally {
    await restarted.close();
  }
});

test("a restricted role is pointed to the command that prints its grants", async (t) => {
  const database = await createDatabase("SELECT", { options: "-c role=pg_monitor" });
  const service = define("restricted", "/restricted", database.pool).operation("a", z.any(), assert.fail);
  cleanupsOf(t)(database.drop, () => service.close());
  await assert.rejects(service.register(), misuse(/assent schema postgres --role/));
});

test("a role that cannot update the functions starts only if they are current", async (t) => {
  const database = await createDatabase("SELECT");
  const restricted = new Pool({ connectionString: database.dsn, options: "-c role=pg_monitor" }).on("error", () => {});
  const cleanup = cleanupsOf(t);
  cleanup(database.drop, () => restricted.end());
  function start(path, pool) {
    const service = define("outdated", path, pool).operation("a", z.any(), assert.fail);
    cleanup(() => service.close());
    return service.register().then(() => service);
  }
  const owner = await start("/owner", database.pool);
  // Its first call, or another registration, would restore the functions.
  await fetch(`${server.url}/owner/in-doubt`);
  await owner.close();
  await database.pool.query("GRANT ALL ON ALL TABLES IN SCHEMA public TO pg_monitor");
  await start("/current", restricted);
  await database.pool.query("DROP FUNCTION assent_v1.cancel_overdue");
  const outdated = misuse(/outdated.*assent schema postgres --role/);
  await assert.rejects(start("/outdated", restricted), outdated);
  const client = new Assent({ endpoints: coordinator.url, own: fromPg(restricted, { service: "shop-db" }) });
  cleanup(() => client.close());
  await assert.rejects(client.run({ locks: ["orders/outdated"] }, assert.fail), outdated);
});

test("a transaction cannot begin inside another, but can after its function has returned", async () => {
  let resume, later;
  await plain.run({ locks: ["orders/outer"] }, async () => {
    await exists("outer");
    await assert.rejects(assent.run(assert.fail), misuse(/inside transaction/));
    later = new Promise((resolve) => (resume = resolve)).then(() => assent.run(() => "committed"));
  });
  resume();
  assert.equal(await later, "committed");
});

test("a transaction cannot begin inside a join", async () => {
  const resource = new AsyncResource("the called service");
  const run = assent.run((tx) =>
    resource.runInAsyncScope(() => plain.join(tx.headers(), { locks: ["orders/outer"] }, () => assent.run(() => {}))),
  );
  await assert.rejects(run, misuse(/inside transaction/));
});

test("a transaction cannot begin inside a handler", async () => {
  const nest = () => assent.run(() => "committed").catch((error) => error.message);
  await define("nesting")
    .operation("a", z.any(), nest)
    .action("b", z.any(), nest, { undo() {} })
    .register();
  const t = await assent.submit([{ service: "nesting", payload: {} }], { wait: "completed" });
  assert.match(t.branches[0].results[0], /inside transaction/);
  assert.match(await assent.run((tx) => tx.act("nesting", "b", {})), /inside transaction/);
});

test("a server without prepared transactions is named as the cause", async (t) => {
  const pool = new Pool({ connectionString: serverUrl("ASSENT_TEST_UNPREPARED_DSN") });
  t.after(() => pool.end());
  const cause = misuse(/max_prepared_transactions = 0/);
  const client = new Assent({ endpoints: coordinator.url, own: fromPg(pool, { service: "shop-db" }) });
  await assert.rejects(client.run({ locks: ["a"] }, assert.fail), cause);
  const service = participant("unprepared", fromPg(pool), { url: server.url, coordinator: { endpoints: coordinator.url } });
  await assert.rejects(service.operation("a", z.any(), assert.fail).register(), cause);
});

test("a participant starts beside an agent's reservation, but not beside a Go Handler's branch", async (t) => {
  t.after(() => bank.pool.query("DELETE FROM assent_outcome WHERE txn = 'other'"));
  await bank.pool.query(
    "INSERT INTO assent_outcome VALUES ('other', 1, 'prepared', '', 1, false, '', 0, 0, NULL, NULL, NULL, 0)",
  );
  const store = (operations) => bank.pool.query("UPDATE assent_outcome SET operations = $1 WHERE txn = 'other'", [operations]);
  const start = () => define("neighbor", `/${randomUUID()}`).operation("a", z.any(), assert.fail).register();
  for (const operations of [null, '[{"assent_reservation":{}}]']) {
    await store(operations);
    await assert.rejects(start(), misuse(/Go Handler/));
  }
  await store('[ {"assent_reservation":{}}]');
  await start();
});

test("a custom adapter can flush its writes last, and unwrap its errors", async () => {
  const unitOfWork = {
    async run(client, work) {
      const ids = [];
      const value = await work(ids);
      for (const id of ids) await insert(client, id).catch((driver) => Promise.reject(Object.assign(new Error(), { driver })));
      return value;
    },
    serverError: ({ driver }) => driver && { sqlstate: driver.code, message: driver.message },
  };
  const options = { url: `${server.url}/custom`, coordinator: { endpoints: coordinator.url } };
  const service = participant("custom", fromAdapter(shop.pool, unitOfWork), options);
  services.push(service);
  app.use("/custom", service.operation("add", z.string(), (ids, id) => ids.push(id)).node);
  await service.register();
  const add = () => assent.run((tx) => tx.defer("custom", "flushed"));
  await add();
  await until(() => exists("flushed"));
  await assert.rejects(add(), { reason: "VOTED_NO", message: /23505/ });
  assert.throws(() => fromAdapter(shop.pool, {}), misuse(/run\(client, work\)/));
});

test("a participant that is pointed at MySQL says what is supported", { timeout: 120_000 }, async (t) => {
  // MySQL speaks first: a packet header, protocol version 10, and the server's version.
  const greeting = "I\0\0\0\n8.4.0".padEnd(77, "\0");
  const greet = (socket) =>
    socket
      .on("error", () => {})
      .resume()
      .end(greeting);
  const { server: mysql, port } = await listen(undefined, createServer(greet));
  t.after(() => void mysql.close());
  const supported = misuse(/only PostgreSQL.*assent agent mysql/);
  assert.throws(() => fromPg(new Pool({ connectionString: `mysql://127.0.0.1:${port}/shop` })), supported);
  assert.throws(() => fromDrizzle({ $client: { getConnection: assert.fail } }), supported);
  const service = define("mysql", "/mysql", new Pool({ host: "127.0.0.1", port, user: "shop" }));
  await assert.rejects(service.operation("a", z.any(), assert.fail).register(), supported);
});

test("a misconfigured client names the cause", async () => {
  await assert.rejects(
    assent.run((tx) => tx.db),
    misuse(/name its keys/),
  );
  await assert.rejects(new Assent({ endpoints: coordinator.url }).run({ locks: ["a"] }, assert.fail), misuse(/needs a database/));
  await assert.rejects(plain.join({}, { locks: ["a"] }, assert.fail), misuse(/Assent-Transaction/));
  const elsewhere = new Assent({ endpoints: coordinator.url, own: fromPg(bank.pool, { service: "shop-db" }) });
  await assert.rejects(elsewhere.run({ locks: ["a"] }, assert.fail), misuse(/not the database of the service shop-db/));
  assert.throws(() => new Assent({ own: fromPg(shop.pool) }), misuse(/name of its agent/));
  assert.throws(() => fromPg(new Client(shop.dsn)), misuse(/pg\.Pool/));
  assert.throws(() => fromDrizzle(drizzle(shop.pool, { cache: {} })), misuse(/cache/));
});

test("a misconfigured participant names the cause", async () => {
  const database = fromPg(bank.pool);
  const options = { url: server.url, coordinator: { endpoints: coordinator.url } };
  assert.throws(() => participant("x", database, { url: "http://bank.invalid/assent" }), misuse(/no signing key/));
  assert.throws(() => participant("x", database, { ...options, signingKeys: ["secret"] }), misuse(/whsec_/));
  assert.throws(() => participant("Bank", database, options), misuse(/cannot name a service/));
  assert.throws(() => participant("x", database, options).operation("a", assert.fail), misuse(/Standard Schema/));
  assert.throws(
    () => participant("x", database, options).operation("a", z.any(), assert.fail, { locks: ["a/{id}"] }),
    misuse(/declare its type/),
  );
  const commuting = { locks: [{ key: "a", mode: "commute" }] };
  assert.throws(() => participant("x", database, options).operation("a", z.any(), assert.fail, commuting), misuse(/commute/));
  assert.throws(() => services[0].operation("late", z.any(), assert.fail), misuse(/too late/));
  await assert.rejects(participant("x", database, options).register(), misuse(/no operations/));
  await assert.rejects(participant("shop-db", database, options).operation("a", z.any(), assert.fail).register(), {
    reason: "IDENTITY_MISMATCH",
    message: /if-the-tables-are-gone/,
  });
});

test("without a key, a call from another host is rejected", async () => {
  const service = participant("local", fromPg(bank.pool), { url: server.url, onError: () => {} }).operation(
    "a",
    z.any(),
    assert.fail,
  );
  const statusFor = (remoteAddress, headers) => {
    const request = Object.assign(Readable.from([]), { method: "GET", url: "/in-doubt", headers, socket: { remoteAddress } });
    return new Promise((resolve) => service.node(request, { writeHead: (code) => ({ end: () => resolve(code) }) }));
  };
  assert.equal(await statusFor("127.0.0.1", {}), 200);
  assert.equal(await statusFor("127.0.0.1", { "x-forwarded-for": "::1" }), 200);
  assert.equal(await statusFor("192.0.2.1", {}), 401);
  assert.equal(await statusFor(undefined, {}), 401);
  assert.equal(await statusFor("127.0.0.1", { "x-forwarded-for": "127.0.0.1, 192.0.2.1" }), 401);
  assert.equal(await statusFor("127.0.0.1", { forwarded: "for=192.0.2.1" }), 401);
  const response = await service.fetch(new Request(`${server.url}/in-doubt`));
  assert.equal(response.status, 401);
  assert.match(await response.text(), /unsigned: true/);
});

test("a body that a framework has parsed is reported", async () => {
  const errors = [];
  const service = participant("parsed", fromPg(bank.pool), { url: server.url, onError: (_message, error) => errors.push(error) });
  app.use("/parsed", express.json(), service.operation("a", z.any(), assert.fail).node);
  const response = await fetch(`${server.url}/parsed/prepare`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: "{}",
  });
  assert.equal(response.status, 500);
  assert.match(await response.text(), /before express\.json/);
  assert.equal(errors.length, 1);
});

test("the fetch handler serves declared operations, whose locks the coordinator derives", async () => {
  const url = `${server.url}/fetched`;
  const service = participant("fetched", fromPg(bank.pool), { url, unsigned: true, coordinator: { endpoints: coordinator.url } })
    .operation("echo", z.object({ n: z.bigint() }), (_db, { n }, call) => [n, call.transaction], {
      params: { n: "integer" },
      locks: ["n/{n}", { key: "total", mode: "update" }],
    })
    .operation("other", z.any(), assert.fail);
  services.push(service);
  app.use("/fetched", async (request, response) => {
    const { method, headers } = request;
    const answer = await service.fetch(
      new Request(url + request.url, { method, headers, body: method === "POST" ? request : undefined, duplex: "half" }),
    );
    response
      .status(answer.status)
      .type("json")
      .send(await answer.text());
  });
  await service.register();
  const id = newId();
  const n = 2n ** 60n + 1n;
  const t = await assent.submit([{ service: "fetched", payload: { op: "echo", n } }], { id, wait: "completed" });
  assert.deepEqual(t.branches[0].results, [[n, id]]);
  assert.ok(t.keys.some(({ key }) => key === `n/${n}`));
  assert.equal(t.keys.find(({ key }) => key === "total").mode, "update");
});

test("an instance deregisters when it is closed", async () => {
  const [first, second] = ["/first", "/second"].map((path) => define("pair", path).operation("a", z.any(), () => {}));
  await first.register();
  await second.register();
  assert.equal((await serviceAt("pair")).instances.length, 2);
  await first.close();
  assert.deepEqual(
    (await serviceAt("pair")).instances.map(({ address }) => address.includes("/second/")),
    [true],
  );
});

test("every response echoes the identity", async () => {
  const { identity } = await serviceAt("bank");
  for (const [route, status] of [
    ["in-doubt", 200],
    ["commit", 405],
  ]) {
    const response = await fetch(`${server.url}/bank/${route}`);
    await response.text();
    assert.deepEqual([response.status, response.headers.get("assent-identity")], [status, identity]);
  }
  const viaFetch = await services[0].fetch(new Request(`${server.url}/bank/commit`));
  assert.equal(viaFetch.headers.get("assent-identity"), identity);
});

test("an instance renews, and registers again once it is forgotten", async (t) => {
  const requests = [];
  const node = await listen((request, response) => {
    if (request.method !== "GET") requests.push(request.method);
    const forgotten = requests.length === 3;
    response.writeHead(forgotten ? 404 : 200, { "assent-cluster": "a".repeat(32) });
    response.end(JSON.stringify(forgotten ? { details: [{ domain: "assent", reason: "NOT_FOUND" }] } : { renew_after: "10ms" }));
  });
  const registration = {
    service: "s",
    instance: "i",
    body: () => ({}),
    setup: async () => ({ identity: "x", cluster: null }),
    report: assert.fail,
  };
  const registrar = new Registrar(new Api({ endpoints: node.url }), registration, 10);
  t.after(() => registrar.stop().finally(node.close));
  await registrar.start();
  await until(() => requests.length >= 5);
  assert.deepEqual(requests.slice(0, 5), ["PUT", "POST", "POST", "PUT", "POST"]);
});

test("a service with only actions reports its failing clean-up", async (t) => {
  await define("untidy")
    .action("send", z.unknown(), () => {})
    .register();
  const view = await fetch(`${coordinator.url}/v1/services/untidy`);
  const { http, actions } = await view.json();
  async function failureAfterCall() {
    // The coordinator is too young to have forgotten anything.
    const headers = {
      "content-type": "application/json",
      "idempotency-key": `${newId()}/1/do`,
      "assent-cluster": view.headers.get("assent-cluster"),
      "assent-shard": "0",
      "assent-shards": "1",
      "assent-forgotten-below": "01900000-0000-7000-8000-000000000000",
    };
    assert.equal((await fetch(actions.send.do, { method: "POST", headers, body: "{}" })).status, 200);
    return (await (await fetch(http.in_doubt)).json()).cleanup_failure;
  }
  const repair = () => bank.pool.query("DROP FUNCTION IF EXISTS keep CASCADE");
  t.after(repair);
  await bank.pool.query(`CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$;
    CREATE TRIGGER keep BEFORE DELETE ON assent_action EXECUTE FUNCTION keep()`);
  assert.match((await failureAfterCall()).error, /P0001/);
  await repair();
  assert.equal(await failureAfterCall(), undefined);
});
