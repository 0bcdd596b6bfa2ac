// Lends TypeORM's own manager and query runner to the application. Subscribers recognize a transaction by those objects, from
// `afterTransactionStart` until `afterTransactionCommit`, so a copy would lose the jobs that they have collected.
//
// TypeORM's COMMIT and ROLLBACK then use the same runner as a late task of the application. The async context tells them apart:
//
//   the context that called the adapter's `transaction`   TypeORM and its commit subscribers, which are never rejected
//   the context of the application's function             guarded for good
//   any other, as in a shared queue of tasks              guarded until the adapter's `transaction` has returned
import { AsyncLocalStorage } from "node:async_hooks";
import { isObject } from "./json.js";
import type { Method } from "./statements.js";

interface QueryRunner {
  connect(): Promise<object>;
  transactionDepth: number;
}

export interface TypeormManager {
  queryRunner: QueryRunner;
}

export const isTypeorm = (db: unknown): db is TypeormManager =>
  isObject(db) && "queryRunner" in db && isObject(db.queryRunner) && "getRepository" in db && "connection" in db;

/** One call of an adapter's `transaction`. */
class LibraryCall {
  hasReturned = false;
}

const context = new AsyncLocalStorage<LibraryCall | ManagerLoan>();
const latestLoans = new WeakMap<QueryRunner, ManagerLoan>();

/** Calls an adapter's `transaction`, in a context of its own. */
export async function asLibrary<T>(transact: () => PromiseLike<T>): Promise<T> {
  const call = new LibraryCall();
  try {
    return await context.run(call, transact);
  } finally {
    call.hasReturned = true;
  }
}

/** The application's use of a manager during one local transaction. Create it in the context of the library's call. */
export class ManagerLoan {
  readonly #manager: TypeormManager;
  readonly #guard: (connection: object) => object;
  readonly #lender = context.getStore();
  readonly #depth: number;
  #restoreMethod: (() => void) | undefined;

  /** `guard` returns a connection that rejects late statements. */
  constructor(manager: TypeormManager, guard: (connection: object) => object) {
    const runner = manager.queryRunner;
    this.#manager = manager;
    this.#guard = guard;
    this.#depth = runner.transactionDepth;
    if (!latestLoans.has(runner)) {
      const connect = runner.connect.bind(runner);
      runner.connect = async () => {
        const loan = ManagerLoan.#guarding(runner);
        return loan ? loan.#guard(await connect()) : connect();
      };
    }
    latestLoans.set(runner, this);
  }

  /** Returns the loan that limits the running code's statements on `runner`. A runner can serve several transactions in turn. */
  static #guarding(runner: QueryRunner): ManagerLoan | undefined {
    const current = context.getStore();
    if (current instanceof ManagerLoan && current.#manager.queryRunner === runner) return current;
    const latest = latestLoans.get(runner)!;
    const lender = latest.#lender;
    return lender instanceof LibraryCall && !lender.hasReturned && current !== lender ? latest : undefined;
  }

  /** Calls the application's code. */
  around<T>(code: () => T): T {
    return context.run(this, code);
  }

  /** Replaces one of the manager's methods until `end`. Nested transactions get the same manager, so only the first call counts. */
  replace(name: string, method: Method): void {
    if (this.#restoreMethod) return;
    const own = Object.getOwnPropertyDescriptor(this.#manager, name);
    Object.defineProperty(this.#manager, name, { value: method, configurable: true, writable: true });
    this.#restoreMethod = () =>
      own ? Object.defineProperty(this.#manager, name, own) : Reflect.deleteProperty(this.#manager, name);
  }

  /** Must precede the COMMIT or ROLLBACK. */
  end(): void {
    this.#restoreMethod?.();
    // TypeORM would end only the savepoint that the application has left open, and return the transaction to its pool.
    const runner = this.#manager.queryRunner;
    if (runner.transactionDepth > this.#depth) runner.transactionDepth = this.#depth;
  }
}
