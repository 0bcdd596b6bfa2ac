// The driver adapter through which one of Prisma's interactive transactions runs on a connection of the SDK.
import { AsyncLocalStorage } from "node:async_hooks";
import { PrismaPg } from "@prisma/adapter-pg";
import type { Pool } from "pg";
import type { Queryable } from "./adapter.js";
import { UsageError } from "./errors.js";
import { checkPool } from "./pool.js";

type Options = ConstructorParameters<typeof PrismaPg>[1];
type Driver = Awaited<ReturnType<PrismaPg["connect"]>>;
type Transaction = Awaited<ReturnType<Driver["startTransaction"]>>;

/** Offers `client` to the first transaction that `adapter` starts in the current async context. */
interface Offer {
  readonly adapter: AssentPrismaPg;
  readonly client: Queryable;
  taken?: { isolationLevel: string | undefined };
}

// Only the start of a transaction may consult this: Prisma dispatches the queries of many callers from one context.
const offers = new AsyncLocalStorage<Offer>();

/** A replacement for `PrismaPg` that `fromPrisma` needs. Queries and transactions outside Assent work as before. */
export class AssentPrismaPg extends PrismaPg {
  readonly pool: Pool;
  readonly #options: Options;

  constructor(pool: Pool, options?: Options) {
    checkPool(pool);
    super(pool, options);
    this.pool = pool;
    this.#options = options;
  }

  /** @internal Calls `start`, whose first transaction runs on `client`. */
  offer<T>(client: Queryable, start: (offer: Offer) => T): T {
    const offer = { adapter: this, client };
    return offers.run(offer, start, offer);
  }

  /** @internal Returns what Prisma makes of one of pg's errors. */
  async convert(failure: unknown): Promise<unknown> {
    const failing = await this.#transactionOn({ query: () => Promise.reject(failure) } as Queryable);
    return failing.executeRaw({ sql: "COMMIT", args: [], argTypes: [] }).catch((converted: unknown) => converted);
  }

  override async connect(): Promise<Driver> {
    const driver = await super.connect();
    // PrismaPg mistakes the pool of another copy of pg for settings, and would connect to the default database.
    if (driver.underlyingDriver() !== this.pool)
      throw new UsageError('Prisma cannot use the pool, which has ended or comes from another copy of pg: check "npm ls pg"');
    const startOnPool = driver.startTransaction.bind(driver);
    driver.startTransaction = (isolationLevel) => {
      const offer = offers.getStore();
      if (offer?.adapter !== this || offer.taken) return startOnPool(isolationLevel);
      offer.taken = { isolationLevel };
      return this.#transactionOn(offer.client);
    };
    return driver;
  }

  async #transactionOn(client: Queryable): Promise<Transaction> {
    // PrismaPg converts values and errors, but accepts only a pool. This one has a single client, and ignores listeners.
    const single: Pool = Object.assign(Object.create(this.pool), { query: client.query, on: () => single });
    const driver = await new PrismaPg(single, this.#options).connect();
    const execute = async (sql: string): Promise<void> => void (await driver.executeRaw({ sql, args: [], argTypes: [] }));
    return {
      provider: driver.provider,
      adapterName: driver.adapterName,
      queryRaw: (query) => driver.queryRaw(query),
      executeRaw: (query) => driver.executeRaw(query),
      createSavepoint: (name) => execute(`SAVEPOINT ${name}`),
      rollbackToSavepoint: (name) => execute(`ROLLBACK TO SAVEPOINT ${name}`),
      releaseSavepoint: (name) => execute(`RELEASE SAVEPOINT ${name}`),
      // The SDK ends the transaction. With this option, Prisma sends no COMMIT or ROLLBACK.
      options: { usePhantomQuery: true },
      commit: async () => {},
      rollback: async () => {},
    };
  }
}
