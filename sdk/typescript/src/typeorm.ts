// Lends TypeORM's own manager and query runner to the application. Subscribers recognize a transaction by those objects, from
// `afterTransactionStart` until `afterTransactionCommit`, so a copy would lose the jobs that they have collected.
//
// TypeORM's COMMIT and ROLLBACK then use the same runner as a late task of the application. The async context tells them apart:
//
//   the context that called the adapter's `transaction`   TypeORM and its commit subscribers, which are never rejected
//   the context of the application's function             guarded for good
//   any other, as in a shared queue of tasks              guarded until the adapter's `transaction` has returned
//
// A queue may run a subscriber's statement as well as a late task. So its statements pass while TypeORM awaits subscribers,
// provided that they cannot store anything without the operations: before the COMMIT or ROLLBACK, and after a successful COMMIT.
import { AsyncLocalStorage } from "node:async_hooks";
import { isObject } from "./json.js";
import type { Method } from "./statements.js";

interface QueryRunner {
  connect(): Promise<object>;
  transactionDepth: number;
  broadcaster: { broadcast(event: string, ...args: unknown[]): Promise<void> };
}

const BEFORE_COMMIT = "BeforeTransactionCommit";
const AFTER_COMMIT = "AfterTransactionCommit";
const BEFORE_ROLLBACK = "BeforeTransactionRollback";

export const QUEUE_HINT =
  "; a subscriber's statement from a shared queue also counts as late after a rollback or a failed COMMIT: " +
  "send it through the DataSource";

export interface TypeormManager {
  queryRunner: QueryRunner;
}

export const isTypeorm = (db: unknown): db is TypeormManager =>
  isObject(db) && "queryRunner" in db && isObject(db.queryRunner) && "getRepository" in db && "connection" in db;

/** One call of an adapter's `transaction`. */
class LibraryCall {
  guardsQueues = true;
}

const context = new AsyncLocalStorage<LibraryCall | ManagerLoan>();
const latestLoans = new WeakMap<QueryRunner, ManagerLoan>();

/** Calls an adapter's `transaction`, in a context of its own. */
export async function asLibrary<T>(transact: () => PromiseLike<T>): Promise<T> {
  const call = new LibraryCall();
  try {
    return await context.run(call, transact);
  } finally {
    call.guardsQueues = false;
  }
}

/** The application's use of a manager during one local transaction. Create it in the context of the library's call. */
export class ManagerLoan {
  readonly #manager: TypeormManager;
  readonly #guard: (connection: object) => object;
  readonly #lender = context.getStore();
  readonly #depth: number;
  #restoreMethod: (() => void) | undefined;
  /** Queued statements are harmless if TypeORM's next transaction event is one of these. */
  #harmlessEvents: string[] = [];
  #admitsQueues = false;

  /** `guard` returns a connection that rejects late statements. */
  constructor(manager: TypeormManager, guard: (connection: object) => object) {
    const runner = manager.queryRunner;
    this.#manager = manager;
    this.#guard = guard;
    this.#depth = runner.transactionDepth;
    if (!latestLoans.has(runner)) {
      const connect = runner.connect.bind(runner);
      runner.connect = async () => {
        const current = context.getStore();
        // A runner can serve several transactions in turn, so a late task may belong to an earlier loan.
        if (current instanceof ManagerLoan && current.#manager.queryRunner === runner) return current.#guard(await connect());
        const latest = latestLoans.get(runner)!;
        if (current === latest.#lender) return latest.#forLibrary(await connect());
        return latest.#forQueues(await connect());
      };
      const { broadcaster } = runner;
      const broadcast = broadcaster.broadcast.bind(broadcaster);
      broadcaster.broadcast = (event, ...args) => latestLoans.get(runner)!.#during(event, () => broadcast(event, ...args));
    }
    latestLoans.set(runner, this);
  }

  /** PostgreSQL turns the COMMIT of a failed transaction into a rollback, which TypeORM reports as a commit. */
  #forLibrary(connection: object): object {
    if (!this.#harmlessEvents.includes(AFTER_COMMIT)) return connection;
    return new Proxy(connection, {
      get: (target, name) => {
        const member: unknown = Reflect.get(target, name);
        if (name !== "query" || typeof member !== "function") return member;
        return (...args: unknown[]): unknown => {
          const sent: unknown = member.apply(target, args);
          if (!(sent instanceof Promise)) return sent;
          return sent.then((result: unknown) => {
            if (isObject(result) && result.command === "ROLLBACK") this.#harmlessEvents = [];
            return result;
          });
        };
      },
    });
  }

  /** Decides only when a statement is sent, because the COMMIT may have been sent since `connect`. */
  #forQueues(connection: object): object {
    if (!(this.#lender instanceof LibraryCall && this.#lender.guardsQueues)) return connection;
    const guarded = this.#guard(connection);
    return new Proxy(connection, { get: (_, name) => Reflect.get(this.#admitsQueues ? connection : guarded, name) });
  }

  /** Calls the subscribers of an event. Events that they cause themselves do not count. */
  async #during(event: string, broadcast: () => Promise<void>): Promise<void> {
    if (this.#admitsQueues || context.getStore() !== this.#lender || !event.includes("Transaction")) return broadcast();
    const isHarmless = this.#harmlessEvents.includes(event);
    this.#harmlessEvents = [];
    if (!isHarmless) return broadcast();
    this.#admitsQueues = true;
    try {
      await broadcast();
      if (event === BEFORE_COMMIT) this.#harmlessEvents = [AFTER_COMMIT];
    } catch (error) {
      if (event === BEFORE_COMMIT) this.#harmlessEvents = [BEFORE_ROLLBACK];
      throw error;
    } finally {
      this.#admitsQueues = false;
    }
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
  end(ending: "commit" | "rollback"): void {
    this.#harmlessEvents = [ending === "commit" ? BEFORE_COMMIT : BEFORE_ROLLBACK];
    this.#restoreMethod?.();
    // TypeORM would end only the savepoint that the application has left open, and return the transaction to its pool.
    const runner = this.#manager.queryRunner;
    if (runner.transactionDepth > this.#depth) runner.transactionDepth = this.#depth;
  }
}
