import { randomUUID } from "node:crypto";
import { type Api, pathOf } from "./api.js";
import { Attempt, ROLLBACK_MS, type Taken } from "./attempt.js";
import { type Connection, explain } from "./database.js";
import { Deadline } from "./deadline.js";
import { messageOf, Rejected, UsageError } from "./errors.js";
import { parse, stringify } from "./json.js";
import type { Scope } from "./nodes.js";
import * as sql from "./schema.js";
import type { Lock, Transaction } from "./transaction.js";
import type { StepBody } from "./tx.js";

/** A called service's part in a transaction. Its steps have keys instead of numbers, so a retried join adds no duplicates. */
export class Joined extends Attempt {
  readonly #api: Api;
  readonly #scope: Scope;
  readonly #service: string;
  /** They came with the request that this join serves. */
  readonly #callTokens: string[];
  /** Those of this join's own calls. */
  readonly #sentTokens: string[] = [];
  #entered = false;
  #hasClaimed = false;
  /** Whether a key allows writes, a step has done more than read, or rows have changed. */
  #hasWritten = false;
  #lastStep: Promise<unknown> | undefined;
  #conflict: unknown;

  constructor(api: Api, scope: Scope, id: string, service: string, callTokens: string[]) {
    super(api, scope, id);
    this.#api = api;
    this.#scope = scope;
    this.#service = service;
    this.#callTokens = callTokens;
  }

  /**
   * Whether the function ran and sent no step, and no service that it called has written. Unless it is prepared, its branch
   * then votes no, and a retry may take it over.
   */
  async isRetryable(locks: readonly Lock[]): Promise<boolean> {
    if (!this.#entered || this.#lastStep || this.#hasClaimed || this.aborted) return false;
    const scope = { ...this.#scope, deadline: new Deadline(ROLLBACK_MS) };
    for (const token of this.#sentTokens) {
      if (!(await super.claimCall(token, this.#service, locks, scope).catch(() => false))) return false;
    }
    return true;
  }

  /** A call needs a token even outside a savepoint, because the whole join may be rolled back. */
  override beginCall(): string[] {
    const [token = randomUUID()] = super.beginCall();
    this.#sentTokens.push(token);
    return [...this.#callTokens, token];
  }

  override claimCall(token: string, service: string, locks: readonly Lock[]): Promise<boolean> {
    this.#hasClaimed = true;
    return super.claimCall(token, service, locks);
  }

  /** Runs the join's work, and notes whether it has written. Shared keys do not prevent that, so the database is asked then. */
  async watchWrites<T>(connection: Connection<unknown>, locks: readonly Lock[], work: () => Promise<T>): Promise<T> {
    this.#hasWritten ||= locks.length === 0 || locks.some(allowsWrites);
    if (this.#hasWritten || this.#callTokens.length === 0) return work();
    const before = await connection.query(sql.WRITES);
    const value = await work();
    const after = await connection.query(sql.WRITES).catch(explain);
    this.#hasWritten ||= after !== before;
    return value;
  }

  /** Tells the callers of a prepared join if it has written. That may wait, so the connection must be released. */
  async reportWrite(locks: readonly Lock[]): Promise<void> {
    if (!this.#hasWritten) return;
    for (const token of this.#callTokens) await this.claimCall(token, this.#service, locks);
  }

  override async enlist(operation: object): Promise<unknown> {
    try {
      return (await this.send("operations", { step_key: `own/${this.#service}`, operations: [operation] }, 1)).results[0];
    } catch (error) {
      if (!hasReason(error, "STEP_CONFLICT")) throw error;
      throw new UsageError(`${this.#service} has already joined transaction ${this.id}, and can do so only once`, {
        cause: error,
      });
    }
  }

  override async perform<T>(work: () => T | PromiseLike<T>): Promise<T> {
    this.#entered = true;
    const value = await super.perform(work);
    if (this.#conflict) throw this.#conflict; // an earlier join sent a different step, which would commit with this work
    return value;
  }

  /** A heartbeat would keep the transaction of a dead caller alive. */
  protected override poll(scope: Scope): Promise<Transaction> {
    return this.#api.get(scope, this.id);
  }

  /** Only the signal counts, because the caller's timeout may be longer than the deadline of a join's requests. */
  protected override watchCaller(): () => void {
    const { signal } = this.deadline;
    return new Deadline(Infinity, signal).watch(Infinity, () => this.stop.request(signal?.reason));
  }

  /** The coordinator does not order steps that have keys, so they are sent one at a time. */
  protected override async sendStep(step: number, route: "operations" | "locks", body: StepBody, count: number): Promise<Taken> {
    // The caller may reuse its payload object while the step is queued.
    const keyed = parse(stringify({ step_key: `own/${this.#service}/${step}`, ...body })) as object;
    const send = (): Promise<Taken> => this.send(route, keyed, count);
    const taken = this.#lastStep?.then(send) ?? send();
    this.#lastStep = taken.catch((error: unknown) => {
      if (hasReason(error, "STEP_CONFLICT")) this.#conflict = error;
    });
    const locksForWriting = body.locks?.some(allowsWrites);
    const response = await taken;
    this.#hasWritten ||= locksForWriting ?? !response.isReadOnly;
    return response;
  }

  /** Prevents the commit, even if the caller ignores this service's response. It returns whether that is confirmed. */
  async abort(): Promise<boolean> {
    if (this.aborted) return true;
    const { id } = this;
    const service = this.#service;
    const scope = { ...this.#scope, deadline: new Deadline(ROLLBACK_MS) };
    try {
      await this.#api.rollback(scope, id).catch((error: unknown) => {
        if (!hasReason(error, "NOT_OWNER")) throw error;
        // Only the owner may roll back. A second own branch aborts the transaction, and a first one votes no.
        const operations = [{ service, when: "own", locks: [{ key: `assent-abort/${id}`, mode: "shared" }] }];
        const body = { step_key: `own/${service}/abort`, operations };
        return this.#api.call(scope, { path: `${pathOf(id)}/operations`, body, accept: () => true });
      });
      return true;
    } catch (error) {
      process.emitWarning(
        `${service} could not abort transaction ${id} after a failed join: ${messageOf(error)}`,
        "AssentWarning",
      );
      return false;
    }
  }
}

const allowsWrites = (lock: Lock): boolean => typeof lock === "string" || lock.mode !== "shared";
const hasReason = (error: unknown, reason: string): boolean => error instanceof Rejected && error.reason === reason;
