// Installs the tarball into an empty project, and follows the guide there.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { cleanupsOf, createDatabase, listen, serverUrl, until } from "./support.js";

const at = (path) => fileURLToPath(new URL(path, import.meta.url));
const page = (name) => readFileSync(at(`../../../docs/guides/${name}.md`), "utf8");
const guide = page("sdks") + page("typescript");
const blocks = (language) => [...guide.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\``, "gms"))].map(([, code]) => code);
const commands = blocks("sh")
  .join("")
  .trim()
  .split("\n")
  .map((line) => line.split(" "));

const TENANTS = `import assert from "node:assert";
  import { cache, place, pool } from "./tenants.js";
  cache.set("north/orders", []);
  await Promise.all([place("north", "cup", 1), place("south", "cup", 2)]);
  assert.equal(cache.size, 0);
  await pool.end();`;

test("the guide's example works with the tarball", async (t) => {
  const defer = cleanupsOf(t);
  const cwd = mkdtempSync(join(tmpdir(), "assent-guide-"));
  defer(() => rmSync(cwd, { recursive: true }));
  const run = ([command, ...args], env) =>
    promisify(execFile)(command, args, { cwd, env }).catch((error) => assert.fail(`${error.message}${error.stdout}`));

  await run([process.execPath, at("../scripts/pack.js"), "1.2.3-rc.1", cwd]);
  writeFileSync(join(cwd, "package.json"), '{ "type": "module" }');
  // Resolving the optional peers would read megabytes of their metadata.
  await run(["npm", "install", "--offline", "--legacy-peer-deps", "--no-audit", "--no-fund", "./assent-tx-sdk-1.2.3-rc.1.tgz"]);
  // The project sees only the packages that the guide names. Links to the pinned ones spare a second installation.
  const names = commands.filter(([command]) => command === "npm").flatMap((words) => words.slice(3));
  for (const name of [...names, "@prisma/client", "@prisma/adapter-pg", ".bin/tsc"]) {
    const link = join(cwd, "node_modules", name);
    mkdirSync(dirname(link), { recursive: true });
    symlinkSync(at(`../node_modules/${name}`), link);
  }
  cpSync(at("prisma/generated"), join(cwd, "generated"), { recursive: true });
  assert.ok(existsSync(join(cwd, "node_modules/@assent-tx/sdk/LICENSE")));
  for (const code of blocks("ts")) writeFileSync(join(cwd, /^\/\/ (\S+)/.exec(code)[1]), code);
  await run([
    ...commands.find(([command]) => command === "npx"),
    "checkout.ts",
    "payments.test.ts",
    "tenants.ts",
    "prisma-shop.ts",
    "drizzle.config.ts",
    "prisma.config.ts",
  ]);

  await run([process.execPath, "payments.test.js"], {
    ASSENT_BIN: resolve(process.env.ASSENT_BIN),
    TEST_DSN: serverUrl("ASSENT_TEST_DSN"),
  });

  /** Runs the shops against new databases, with the bank's agent, or else with the bank's `program`. */
  async function runShops(program, more) {
    const [shop, bank] = await Promise.all(blocks("sql").map((schema) => createDatabase(schema)));
    defer(bank.drop, shop.drop);
    const { url, port, close } = await listen();
    close();
    const env = { ASSENT_URL: url, BANK_DSN: bank.dsn, SHOP_DSN: shop.dsn, ...more };
    const start = (command, args) => {
      const child = spawn(command, args, { cwd, env, stdio: ["ignore", "ignore", "inherit"] });
      const exited = once(child, "exit");
      defer(() => child.kill("SIGKILL") && exited);
    };
    const registered = (service) => until(async () => (await fetch(`${url}/v1/services/${service}`).catch(() => ({}))).ok);

    const config = /<<EOF\n(.*?)^EOF/ms.exec(blocks("sh").join(""))[1].replaceAll(/\$(\w+)/g, (_, name) => env[name]);
    writeFileSync(join(cwd, "assent.yaml"), program ? config.replace(/.*service: bank.*\n/, "") : config);
    const serve = commands.find((words) => words.includes("serve")).slice(1, -1);
    const ownSettings = ["--data", `data-${port}`, "--http", `127.0.0.1:${port}`, "--grpc", "", "--log-level", "warn"];
    start(resolve(process.env.ASSENT_BIN), [...serve, ...ownSettings]);
    await registered("shop-db");
    if (program) start(process.execPath, [program]);
    await registered("bank");

    assert.equal((await run([process.execPath, "shop.js"], env)).stdout, blocks("text")[0]);
    assert.equal((await run([process.execPath, "checkout.js"], env)).stdout, blocks("text")[1]);
    assert.equal((await run([process.execPath, "prisma-shop.js"], env)).stdout, blocks("text")[2]);
    await until(async () => (await bank.prepared()).length + (await shop.prepared()).length === 0);
    assert.equal(await bank.value("SELECT balance FROM account"), "45");
    assert.equal(await shop.value("SELECT string_agg(id, ',' ORDER BY id) FROM orders"), "book,lamp,pen");

    for (const tenant of ["north", "south"])
      await shop.pool.query(`CREATE SCHEMA ${tenant}; CREATE TABLE ${tenant}.orders (LIKE orders)`);
    await run([process.execPath, "--input-type=module", "--eval", TENANTS], env);
    assert.equal(
      await shop.value("SELECT concat((SELECT sum(price) FROM north.orders), (SELECT sum(price) FROM south.orders))"),
      "12",
    );
    return env;
  }

  writeFileSync(join(cwd, "bank.yaml"), blocks("yaml")[0]);
  const env = await runShops();

  const other = await listen();
  defer(other.close);
  // While another server has the port, the bank must fail instead of registering that address.
  await assert.rejects(run([process.execPath, "bank.js"], { ...env, PORT: other.port }), /EADDRINUSE/);
  other.close();
  await runShops("bank.js", { PORT: other.port });
});
