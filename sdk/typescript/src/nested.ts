// The nested transactions of one local transaction. They share its connection, so a rollback also undoes what other tasks
// have done meanwhile. Nothing shows which operations belong to that work, so the whole transaction must then fail.
import { AsyncLocalStorage } from "node:async_hooks";

const running = new AsyncLocalStorage<Nested>();

/** One call of an ORM's method that runs a function in a savepoint. */
export class Nested {
  readonly #all: NestedTransactions;
  readonly #parent: Nested | undefined;
  hasStarted = false;
  hasFailed = false;
  /** Whether its rollback may undo other work than its function's, or miss some of that. */
  isMixed = false;

  constructor(all: NestedTransactions) {
    this.#all = all;
    this.#parent = all.current;
  }

  /** Calls the function, once the savepoint exists. A query that it returns is sent only when it is awaited, so that counts too. */
  run(work: () => unknown): unknown {
    for (const other of this.#all.open) {
      if (other.hasStarted && !this.isInside(other)) this.isMixed = other.isMixed = true;
    }
    this.hasStarted = true;
    return running.run(this, () => {
      const result = work() as Partial<PromiseLike<unknown>> | undefined;
      return typeof result?.then === "function" ? new Promise((resolve, reject) => void result.then!(resolve, reject)) : result;
    });
  }

  /** Follows the release of the savepoint, or the rollback to it. */
  end(): void {
    this.#all.open.delete(this);
  }

  /** Returns whether this is `other`, or nested in it. `undefined` stands for the outermost transaction. */
  isInside(other: Nested | undefined): boolean {
    return !other || other === this || (this.#parent?.isInside(other) ?? false);
  }

  /** The innermost of this and its ancestors that has failed. */
  get undoneBy(): Nested | undefined {
    return this.hasFailed ? this : this.#parent?.undoneBy;
  }
}

export class NestedTransactions {
  readonly open = new Set<Nested>();
  readonly #called = new Set<Nested>();
  /** The SAVEPOINT and ROLLBACK TO statements that are running, including those of plain SQL. */
  readonly #statements = new Set<{ isRollback: boolean }>();
  /** Whether such a statement may have come between an operation and its work. */
  #hasRaced = false;
  #hasRolledBackSince = false;

  /** The one whose function has started the running code. */
  get current(): Nested | undefined {
    const nested = running.getStore();
    return nested && this.#called.has(nested) ? nested : undefined;
  }

  /** Whether a rollback has left it unclear which work survives. */
  get areAmbiguous(): boolean {
    return (
      this.#hasRolledBackSince || [...this.#called].some((nested) => nested.hasStarted && nested.hasFailed && nested.isMixed)
    );
  }

  /** Registers a call. The ORM may queue it behind its siblings. */
  call(): Nested {
    const nested = new Nested(this);
    this.#called.add(nested);
    this.open.add(nested);
    return nested;
  }

  /** Notes a SAVEPOINT or ROLLBACK TO, and returns the function to call when it has ended. */
  noteStatement(isRollback: boolean): () => void {
    const statement = { isRollback };
    this.#statements.add(statement);
    this.#hasRolledBackSince ||= isRollback && this.#hasRaced;
    return () => this.#statements.delete(statement);
  }

  /** Notes that the running code uses the connection. */
  noteWork(): void {
    const { current } = this;
    const undone = current?.undoneBy;
    if (undone) undone.isMixed = true;
    else this.#noteRace();
    for (const nested of this.open) {
      if (nested.hasStarted && !current?.isInside(nested)) nested.isMixed = true;
    }
  }

  /** Notes that the running code adds an operation. Its work may precede a savepoint that is already on its way. */
  noteAddition(): void {
    const { current } = this;
    for (const nested of this.open) {
      if (nested.hasStarted ? !current?.isInside(nested) : nested.isInside(current)) nested.isMixed = true;
    }
    if (!current?.undoneBy) this.#noteRace();
  }

  #noteRace(): void {
    this.#hasRaced ||= this.#statements.size > 0;
    this.#hasRolledBackSince ||= [...this.#statements].some(({ isRollback }) => isRollback);
  }
}
