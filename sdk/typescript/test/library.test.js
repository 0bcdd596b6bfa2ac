import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";
import { startCoordinator } from "@assent-tx/sdk/testing";
import { library } from "./library/app.js";
import { cleanupsOf, createDatabase, listen, tool, until } from "./support.js";

test(
  "an application stays consistent through a migration, contention and a restart of its agent",
  { timeout: 400_000 },
  async (t) => {
    const defer = cleanupsOf(t);
    const { dsn, pool, value, prepared, drop } = await createDatabase("SELECT");
    defer(drop);
    const coordinator = await startCoordinator();
    defer(coordinator.stop);
    function startAgent() {
      const args = ["agent", "postgres", "--service=library-db", "--instance=only", `--coordinator=${coordinator.url}`];
      const agent = spawn(process.env.ASSENT_BIN, args, { env: { ASSENT_AGENT_DSN: dsn }, stdio: "ignore" });
      const exited = once(agent, "exit");
      const kill = () => agent.kill("SIGKILL") && exited;
      defer(kill);
      return kill;
    }
    const killAgent = startAgent();
    await until(async () => (await fetch(`${coordinator.url}/v1/services/library-db`)).ok);
    const { server, url, close } = await listen();
    defer(close);
    const { app, desk } = await library({ dsn, url, endpoints: coordinator.url });
    defer(() => app.close());
    server.on("request", app.routing);
    await desk.register();

    await tool("library", ["drizzle-kit", "push", "--force", "--config=drizzle.config.js"], { DATABASE_URL: dsn });
    assert.equal(await value("SELECT count(*)::int FROM pg_tables WHERE starts_with(tablename, 'assent_')"), 4);
    await pool.query("INSERT INTO books SELECT generate_series(0, 6); INSERT INTO readers SELECT generate_series(1, 9)");

    async function post(path, payload) {
      const response = await app.inject({ method: "POST", path, payload });
      assert.equal(response.statusCode, 200, response.body);
      return response.json();
    }
    const loans = Array.from({ length: 40 }, (_, id) => ({ id, book: id % 7, reader: id % 10 })); // reader 0 does not exist
    const count = { loans: 0, views: 0 };
    async function borrow(loan) {
      const want = loan.reader ? "lent" : "VOTED_NO";
      // Retry other aborts, which a loaded machine can cause. A deadlock outlasts `until`, and fails the test.
      await until(async () => (await post("/loans", loan)).outcome === want);
      if (++count.loans === 5) await killAgent().then(startAgent);
    }
    async function browse({ book }) {
      for (; count.loans < loans.length && !t.signal.aborted; count.views++) await post("/views", { book });
    }
    await Promise.all([...loans.map(borrow), ...loans.slice(0, 14).map(browse)]);

    const lent = loans.filter(({ reader }) => reader).map(({ id }) => id);
    await until(async () => (await prepared()).length === 0 && (await value("SELECT count(*)::int FROM notices")) >= lent.length);
    const audit = await pool.query(`SELECT
    ARRAY(SELECT id FROM loans ORDER BY 1) AS loans,
    ARRAY(SELECT loan FROM notices ORDER BY 1) AS notices,
    ARRAY(SELECT id FROM books b WHERE lent <> (SELECT count(*) FROM loans WHERE book = b.id)) AS wrong_books,
    ARRAY(SELECT id FROM readers r WHERE borrowed <> (SELECT count(*) FROM loans WHERE reader = r.id)) AS wrong_readers,
    (SELECT sum(views)::int FROM books) AS views`);
    assert.deepEqual(audit.rows, [{ loans: lent, notices: lent, wrong_books: [], wrong_readers: [], views: count.views }]);
  },
);
