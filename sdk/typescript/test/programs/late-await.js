// Cancels calls whose query is not awaited yet. That must not end the process, but an unrelated rejection still must.
import { setTimeout as sleep } from "node:timers/promises";
import { Assent } from "@assent-tx/sdk";
import { until } from "../support.js";
import { database, execute, pool } from "./effects.js";

const assent = new Assent({ own: { ...database, service: process.argv[3] } });
const load = async (db, sql) => void (await execute(db, sql));

for (const cause of ["signal", "error"]) {
  const caller = new AbortController();
  const call = assent.run({ locks: [`${process.pid}/${cause}`], signal: caller.signal }, async (tx) => {
    const sql = `SELECT pg_sleep(600) -- ${tx.id}`;
    const running = async () => (await pool.query("SELECT FROM pg_stat_activity WHERE query = $1", [sql])).rowCount;
    const loading = load(tx.db, sql);
    await until(running);
    if (cause === "error") throw new RangeError();
    caller.abort();
    await until(async () => !(await running()));
    await loading;
  });
  await call.catch((error) => console.log(error.name));
}
await sleep(0);
void Promise.reject(new Error("unrelated"));
