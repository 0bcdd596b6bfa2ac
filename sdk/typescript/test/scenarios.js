// Reads and runs the scenarios that all SDKs share. Their files explain the fields.
import { readFileSync } from "node:fs";
import { setImmediate as nextTurn } from "node:timers/promises";
import { currentOperations } from "@assent-tx/sdk";
import { Kysely, MysqlDialect, PostgresDialect, sql } from "kysely";

/** Each ORM's method for a nested transaction. */
export const NEST = { Drizzle: "transaction", Prisma: "$transaction", Knex: "transaction", TypeORM: "transaction" };

/** The guide's adapter. */
export const localTypeorm = (service, source) => ({
  service,
  transaction: (work) => source.transaction(work),
  execute: (manager, statement) => manager.query(statement),
  nestedMethod: "transaction",
  tracking: { dialect: () => source.options.type, query: (manager, statement) => manager.query(statement) },
});

/** The README's adapter. The tested version of Kysely does not reject late statements itself. */
export function localKysely(service, engine, pool) {
  const db = new Kysely({ dialect: engine === "mysql" ? new MysqlDialect({ pool }) : new PostgresDialect({ pool }) });
  return {
    service,
    transaction: (work) => db.transaction().execute(work),
    execute: (tx, statement) => sql.raw(statement).execute(tx),
    tracking: { dialect: () => engine, query: async (tx, statement) => (await sql.raw(statement).execute(tx)).rows },
  };
}

/** The README's adapter. */
export function localSequelize(service, sequelize) {
  const execute = (transaction, statement) => sequelize.query(statement, { transaction });
  return {
    service,
    transaction: (work) => sequelize.transaction(work),
    execute,
    tracking: { dialect: () => sequelize.getDialect(), query: async (...args) => (await execute(...args))[0] },
  };
}

/** Returns the numbers from the first bound to the last. */
function numbers(bounds) {
  const [first, last = first] = bounds.map(Number);
  return Array.from({ length: last - first + 1 }, (_, i) => first + i);
}

const words = (text = "") => text.split(" ").filter(Boolean);

/** A scenario that must fail has no `stored`. */
export function scenariosFor(file, engine) {
  const blocks = readFileSync(new URL(`../../testdata/${file}`, import.meta.url), "utf8").split("\n\n");
  const selects = (selectors) =>
    words(selectors).some((one) => ["all", "typescript", engine, `typescript+${engine}`].includes(one));
  return blocks
    .map((block) => Object.fromEntries([...block.matchAll(/^(\w+): ?(.*)$/gm)].map((match) => match.slice(1))))
    .filter(({ scenario, only = "all" }) => scenario && selects(only))
    .map(({ scenario, steps, stored, rejected, failed }) => ({
      name: scenario,
      steps: steps.split("; "),
      stored: selects(rejected) || selects(failed) ? undefined : words(stored).flatMap((rows) => numbers(rows.split("-"))),
      isMistake: selects(rejected),
      commitsEarly: steps.includes("COMMIT"),
    }));
}

export class Undo extends Error {}

export function expectUndo(error) {
  if (!(error instanceof Undo)) throw error;
}

export const undo = () => Promise.reject(new Undo());
export const insert = (n) => `INSERT INTO line VALUES (${n})`;
export const charge = (n) => currentOperations().push({ service: "bank", payload: n });

export async function add(local, db, n) {
  await local.execute(db, insert(n));
  charge(n);
}

let savepoints = 0;

/** Runs a scenario's steps, up to the end of the nested transaction. `nest` names the handle's method for one. */
export async function perform(steps, local, db, nest, pay = charge) {
  const attempt = (statement) => Promise.allSettled([local.execute(db, statement)]);
  const inSavepoint = async (work) => {
    const name = `nested_${++savepoints}`; // MySQL would replace an outer savepoint of the same name
    await local.execute(db, `SAVEPOINT ${name}`);
    await work(db).catch((error) => (error instanceof Undo ? local.execute(db, `ROLLBACK TO ${name}`) : Promise.reject(error)));
    await local.execute(db, `RELEASE SAVEPOINT ${name}`);
  };
  const nested = (inner) => perform(steps, local, inner, nest, pay);
  for (const step of steps) {
    const [verb, ...rest] = step.split(" ");
    if (verb === "keep") return;
    else if (verb === "undo") await undo();
    else if (verb === "nest") await (nest ? db[nest](nested).catch(expectUndo) : inSavepoint(nested));
    else if (verb === "add") for (const n of numbers(rest)) await add(local, db, n);
    else if (verb === "insert") await local.execute(db, insert(rest[0]));
    else if (verb === "pay") await nextTurn(pay(Number(rest[0])));
    else if (verb === "fail") await attempt("SELECT missing FROM line");
    else if (verb === "callback") currentOperations().beforeCommit(() => attempt(rest.join(" ")));
    else await local.execute(db, step.replace(/^hidden/, "/* hidden */"));
  }
}
