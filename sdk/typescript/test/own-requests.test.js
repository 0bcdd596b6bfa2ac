// What an own branch sends: its begin, its entry, and the script that prepares it.
import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { after, before, describe, test } from "node:test";
import { Assent } from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { Client } from "pg";
import { Api } from "../dist/api.js";
import { Attempt } from "../dist/attempt.js";
import { createDatabase, until } from "./support.js";

const LONG = { timeoutMs: 600_000, idleTimeoutMs: 600_000, locks: ["a"] };
const NAMED = { ...LONG, lockAtBegin: true };
/** Duplicates fail at the commit, and the row 0 then sleeps. */
const SCHEMA = `CREATE TABLE deferred (n int UNIQUE DEFERRABLE INITIALLY DEFERRED);
  CREATE FUNCTION nap() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NULL; END';
  CREATE CONSTRAINT TRIGGER nap AFTER INSERT ON deferred INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.n = 0) EXECUTE FUNCTION nap()`;
const SLEEPING = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()";
let coordinator, shop, assent;

/** Calls a function outside the current transaction, as another request would. */
const elsewhere = AsyncResource.bind((call) => call());
const insert = (db, n) => db.query("INSERT INTO deferred VALUES ($1)", [n]);
const stored = (n) => until(() => shop.value("SELECT count(*) = 1 FROM deferred WHERE n = $1", n));
const inUse = () => shop.pool.totalCount - shop.pool.idleCount;
const never = () => assert.fail("the function has run");
const ignore = () => {};

/** Returns a function that lists the route and the body of each request that has changed a transaction. */
function recordRequests(t) {
  const { mock } = t.mock.method(Api.prototype, "call");
  return () =>
    mock.calls.flatMap(({ arguments: [, { path, body }] }) => (body ? [{ route: /\w+$/.exec(path)[0], ...body }] : []));
}

before(async () => {
  shop = await createDatabase(SCHEMA, { max: 3 }); // `run` may take one of them
  coordinator = await startCoordinator();
  await coordinator.startAgent("shop-db", shop.dsn);
  assent = new Assent({ endpoints: coordinator.url, own: fromPg(shop.pool, { service: "shop-db" }) });
  await assent.run(LONG, ignore); // installs the functions
});

after(async () => {
  assent?.close();
  await coordinator?.stop();
  await shop?.drop();
});

describe("a branch", () => {
  test("needs one round trip before its work and one after it, even if the work changes its role", async (t) => {
    const { mock } = t.mock.method(Client.prototype, "query");
    await assent.run(LONG, (tx) => tx.db.query("INSERT INTO deferred VALUES (1); SET LOCAL ROLE pg_monitor"));
    const sent = mock.calls.map(({ arguments: [query] }) => /begin_own|INSERT|PREPARE/.exec(query.text ?? query)?.[0]);
    assert.deepEqual(sent, ["begin_own", "INSERT", "PREPARE"]);
    await stored(1);
  });

  for (const [n, last, error] of [
    [2, "ROLLBACK", { name: "UsageError", message: /COMMIT or ROLLBACK/ }],
    [3, "SELECT 1/0", { name: "UsageError", message: /ignored an SQL error/ }],
    [4, "INSERT INTO deferred VALUES (4)", { code: "23505" }],
  ]) {
    test(`can join again after its script has failed because of ${last}`, async () => {
      await assent.run(async (tx) => {
        const join = (work) => elsewhere(() => assent.join(tx.headers(), { locks: ["a"] }, work));
        await assert.rejects(
          join((db) => insert(db, n).then(() => db.query(last).catch(ignore))),
          error,
        );
        await join((db) => insert(db, n));
      });
      await stored(n);
    });
  }

  test("is canceled inside a deferred trigger by an abort", async () => {
    let id;
    const running = assent.run(LONG, (tx) => insert(tx.db, 0).then(() => (id = tx.id)));
    const rejected = assert.rejects(running, { name: "Aborted", reason: "CLIENT_ROLLBACK" });
    await until(() => shop.value(SLEEPING));
    await assent.rollback(id);
    await rejected;
    await until(async () => (await assent.get(id)).state === "aborted");
  });

  test("aborts its transaction if it is a join that is canceled during its script", async () => {
    const caller = new AbortController();
    const running = assent.run({ timeoutMs: LONG.timeoutMs }, async (tx) => {
      const joining = elsewhere(() => assent.join(tx.headers(), { locks: ["a"], signal: caller.signal }, (db) => insert(db, 0)));
      await until(() => shop.value(SLEEPING));
      caller.abort();
      await assert.rejects(joining);
    });
    await assert.rejects(running, { name: "Aborted", reason: "CLIENT_ROLLBACK" });
  });

  test("names functions that are outdated", async (t) => {
    await shop.pool.query("ALTER FUNCTION assent_v1.begin_own RENAME TO absent");
    t.after(() => shop.pool.query("ALTER FUNCTION assent_v1.absent RENAME TO begin_own"));
    await assert.rejects(assent.run(LONG, never), { name: "UsageError", message: /upgrade and restart the database's agent/ });
  });
});

describe("a named branch", () => {
  test("is the first step", async (t) => {
    const requests = recordRequests(t);
    await assent.run({ ...NAMED, wait: "decided" }, async (tx) => {
      await tx.lock([]); // is no step
      await tx.lock([{ service: "shop-db", key: "b" }]);
      await insert(tx.db, 5);
    });
    const [begin, ...later] = requests();
    assert.deepEqual(begin.operations, [{ service: "shop-db", when: "own", locks: [{ key: "a" }] }]);
    assert.deepEqual(
      later.map(({ route, step }) => step ?? route),
      [2, "commit"],
    );
    await stored(5);
  });

  test("returns its connection if it does not begin", async () => {
    const keyed = { ...NAMED, idempotencyKey: "once" };
    await assert.rejects(assent.run({ ...keyed, locks: [""] }, never), { name: "Rejected", reason: "INVALID_KEY" });
    await assent.run(keyed, ignore);
    await assert.rejects(assent.run(keyed, never), { name: "Replayed" });
    assert.equal(inUse(), 0);
  });

  test("returns its connection if it gives up on its key", async () => {
    await assent.run(async (tx) => {
      await tx.lock([{ service: "shop-db", key: "a" }]);
      const run = (options) => elsewhere(() => assent.run({ ...NAMED, tries: 1, ...options }, never));
      await assert.rejects(run({ timeoutMs: 300 }), { name: "Aborted", reason: /TIMEOUT/ });
      await assert.rejects(run({ signal: AbortSignal.timeout(300) }), { name: "Rejected", reason: "CANCELED" });
      assert.equal(inUse(), 0);
    });
    await assent.run(NAMED, ignore);
  });

  test("does not begin without a connection", async (t) => {
    await assent.run(NAMED, async () => {
      const requests = recordRequests(t);
      const run = (options) => elsewhere(() => assent.run({ ...NAMED, locks: ["b"], ...options }, never));
      await assert.rejects(run({ timeoutMs: 50 }), /no connection/);
      await assert.rejects(run({ signal: AbortSignal.timeout(50) }), { name: "Rejected", reason: "CANCELED" });
      assert.deepEqual(requests(), []);
    });
  });

  test("subtracts from its ticket the time that has passed", async (t) => {
    const now = t.mock.method(performance, "now", () => 0);
    const attempt = new Attempt(undefined, {}, "id");
    attempt.noteNamedBranch({ state: "active", tickets: [{ timeout_ms: 5000, branch: 1 }] });
    now.mock.mockImplementation(() => 2000);
    assert.deepEqual(await attempt.enlist({}), { timeout_ms: 5000 - 2000, branch: 1 });
  });

  test("needs keys, and cannot be a join", async () => {
    await assert.rejects(assent.run({ lockAtBegin: true }, never), { name: "UsageError", message: /name its keys/ });
    const joining = assent.run((tx) => elsewhere(() => assent.join(tx.headers(), { locks: ["a"], lockAtBegin: true }, never)));
    await assert.rejects(joining, { name: "UsageError", message: /join cannot take lockAtBegin/ });
  });
});
