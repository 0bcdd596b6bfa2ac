// Local commits with Knex. Its types are structural, so that it is not imported.
import type { Additions } from "./additions.js";
import { UsageError } from "./errors.js";
import type { Dialect, Local } from "./local.js";

interface Knex<Trx, Config> {
  isTransaction?: boolean;
  client: { dialect: string };
  transaction(config?: never): Promise<unknown>; // without Knex's first overloads, Trx cannot be inferred
  transaction(work?: null, config?: never): Promise<unknown>;
  transaction(work: (trx: Trx) => Promise<void>, config?: Config): Promise<unknown>;
}

interface Transactor {
  client: {
    acquireConnection(): Promise<unknown>;
    query(connection: unknown, statement: string): Promise<{ response: { rows: object[] } | [object[]] }>;
  };
  transaction(work?: unknown, config?: unknown): Promise<unknown>;
  commit(value?: unknown): unknown;
  rollback(error?: unknown): unknown;
  isCompleted(): boolean;
}

const DIALECTS: Record<string, Dialect> = { postgresql: "postgres", mysql: "mysql", mariadb: "mysql" };

/** Runs transactions with Knex's `transaction`, which gets `config`. */
export function localKnex<Trx extends { raw(statement: string): PromiseLike<unknown> }, Config>(
  service: string,
  knex: Knex<Trx, Config>,
  config?: Config,
): Local<Trx> {
  if (typeof knex?.transaction !== "function" || knex.isTransaction)
    throw new UsageError("localKnex needs a service name and Knex itself: a nested transaction cannot decide");
  const dialect = DIALECTS[knex.client?.dialect];
  if (!dialect) throw new UsageError("localKnex supports only PostgreSQL, MySQL and MariaDB");
  const connections = new WeakMap<object, unknown>();
  const internals = (trx: Trx): Transactor => trx as unknown as Transactor;

  async function perform(trx: Transactor, work: () => Promise<void>): Promise<void> {
    const { commit } = trx;
    trx.commit = () => {
      throw new UsageError("trx.commit() would commit without the operations: return from the function instead");
    };
    try {
      await work();
    } finally {
      trx.commit = commit;
    }
  }

  return {
    service,
    transaction: (work) => knex.transaction((trx) => perform(internals(trx), () => work(trx)), config),
    execute: (trx, statement) => trx.raw(statement),
    async flush(trx) {
      if (internals(trx).isCompleted()) throw new UsageError("the function called trx.rollback(): throw an error instead");
    },
    tracking: {
      dialect: () => dialect,
      // `raw` would send the statement later, so a rollback could overtake it.
      async query(trx, statement) {
        const { response } = await internals(trx).client.query(connections.get(trx), statement);
        return Array.isArray(response) ? response[0] : response.rows;
      },
      async attach(trx, additions) {
        connections.set(trx, await internals(trx).client.acquireConnection());
        followNested(internals(trx), additions);
        return connections.get(trx);
      },
    },
  };
}

/** Knex's `savepoint` calls `transaction` too. A handle without a function has no task of its own, so only the records follow it. */
function followNested<Db>(trx: Transactor, additions: Additions<Db>): void {
  const nest = trx.transaction.bind(trx);
  const follow = (inner: unknown): unknown => {
    followNested(inner as Transactor, additions);
    return inner;
  };
  function transaction(work?: unknown, config?: unknown): Promise<unknown> {
    if (typeof work !== "function") return nest(work, config).then(follow);
    const nested = additions.nested.call();
    const ended = nest((inner: Transactor): unknown => {
      const { rollback } = inner;
      inner.rollback = (error) => {
        const sent = rollback(error);
        additions.undo(nested);
        return sent;
      };
      return nested.run(() => work(follow(inner)));
    }, config);
    const end = (): void => nested.end();
    ended.then(end, end);
    return ended;
  }
  Object.defineProperty(trx, "transaction", { value: transaction, configurable: true });
}
