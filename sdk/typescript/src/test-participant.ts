import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { Assent } from "./client.js";
import { ignore } from "./deadline.js";
import { checkOptions, type OptionNames } from "./options.js";
import type { Participant, ParticipantOptions } from "./participant.js";
import { startCoordinator, type TestCoordinator } from "./test-coordinator.js";

/** The part of pg's pool that the fixture uses, so that this module works without pg. */
interface PgPool {
  query(statement: string): Promise<{ rows: unknown[] }>;
  on(event: "error", listener: () => void): unknown;
  end(): Promise<void>;
}

export interface TestParticipantOptions {
  /** A coordinator that other services of the test use too. It keeps running after `stop`. Default: a new one. */
  coordinator?: TestCoordinator;
}

const TEST_PARTICIPANT_OPTIONS: OptionNames<TestParticipantOptions> = { coordinator: true };

export interface TestParticipant<Pool> extends AsyncDisposable {
  /** A client of the coordinator. */
  readonly assent: Assent;
  readonly coordinator: TestCoordinator;
  /** The pool of the new database. */
  readonly pool: Pool;
  /** Stops what `startParticipant` has started, and drops the database. */
  stop(): Promise<void>;
}

/**
 * Creates a database on the PostgreSQL server with the URL `server`, and starts a coordinator. It then serves and registers the
 * participant that `define` returns. `define` creates the application's tables, and passes its `options` to `participant`.
 *
 * A database stays bound to its first coordinator, which is why each call creates one.
 */
export async function startParticipant<Pool extends PgPool, Db>(
  Pool: new (config: { connectionString: string }) => Pool,
  server: string,
  define: (pool: Pool, options: ParticipantOptions) => Participant<Db> | PromiseLike<Participant<Db>>,
  options: TestParticipantOptions = {},
): Promise<TestParticipant<Pool>> {
  checkOptions("startParticipant", options, TEST_PARTICIPANT_OPTIONS);
  const url = new URL(server); // without one, pg would connect to whichever server has the default port
  await using stack = new AsyncDisposableStack();
  const connect = (): Pool => {
    const pool = new Pool({ connectionString: url.href });
    pool.on("error", ignore);
    return stack.adopt(pool, () => pool.end());
  };
  const admin = connect();
  const name = `assent_test_${randomUUID().replaceAll("-", "")}`;
  await admin.query(`CREATE DATABASE ${name}`);
  stack.defer(async () => void (await admin.query(`DROP DATABASE ${name} WITH (FORCE)`)));
  url.pathname = name;
  const pool = connect();
  const cleaner = connect(); // queries that wait for a prepared branch may fill the application's pool
  stack.defer(() => rollBackPrepared(cleaner));

  const coordinator = options.coordinator ?? stack.use(await startCoordinator());
  const http = createServer();
  await once(http.listen(0, "127.0.0.1"), "listening");
  stack.defer(() => http.close().closeAllConnections());
  const { port } = http.address() as AddressInfo;
  const service = stack.use(await define(pool, { url: `http://127.0.0.1:${port}`, coordinator: { endpoints: coordinator.url } }));
  http.on("request", service.node);
  await service.register();
  const assent = stack.use(new Assent({ endpoints: coordinator.url }));

  const started = stack.move();
  const stop = (): Promise<void> => started.disposeAsync();
  return { assent, coordinator, pool, stop, [Symbol.asyncDispose]: stop };
}

/** A database with a prepared transaction cannot be dropped. */
async function rollBackPrepared(pool: PgPool): Promise<void> {
  const { rows } = await pool.query(
    "SELECT quote_literal(gid) AS gid FROM pg_prepared_xacts WHERE database = current_database()",
  );
  for (const { gid } of rows as { gid: string }[]) await pool.query(`ROLLBACK PREPARED ${gid}`);
}
