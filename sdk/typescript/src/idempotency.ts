import { type Api, isForgotten } from "./api.js";
import { backoffMs } from "./deadline.js";
import { Rejected } from "./errors.js";
import type { Scope } from "./nodes.js";
import { guardOmitted } from "./omitted.js";
import { isCommitted, type Transaction } from "./transaction.js";

const MAX_KEY_BYTES = 255;

/** What became of the transactions with an idempotency key. */
export interface KeyOutcome {
  /**
   * After `aborted`, the key is free. After `hazard`, part of the work may have taken effect. Keys expire, so `no_record`
   * does not mean that the work was never done.
   */
  state: "committed" | "aborted" | "hazard" | "no_record" | (string & {});
  /** The transaction that the state describes, unless there is no record. */
  transaction?: Transaction;
  /** The keys of transactions that ended before this may be forgotten. */
  knownSince: Date;
  /** The caller's identity, unless there is no authentication. The state says nothing about other identities' keys. */
  identity?: string;
}

export function lookUpKey(api: Api, scope: Scope, key: string): Promise<KeyOutcome> {
  return api.call(scope, {
    method: "GET",
    path: `/v1/transactions:outcome?idempotency_key=${encodeURIComponent(key)}`,
    accept: ({ state, transaction, known_since: since, identity }) =>
      typeof state === "string" && typeof since === "string"
        ? {
            state,
            transaction: transaction ? guardOmitted(transaction as Transaction) : undefined,
            knownSince: new Date(since),
            ...(typeof identity === "string" && identity && { identity }),
          }
        : undefined,
  });
}

/** Returns the key among the options. Even `undefined` is invalid, because a missing value must not turn the protection off. */
export function keyOf(options: object): string | undefined {
  if (!("idempotencyKey" in options)) return undefined;
  return checkKey(options.idempotencyKey);
}

export function checkKey(key: unknown): string {
  if (typeof key === "string" && key && key.isWellFormed() && Buffer.byteLength(key) <= MAX_KEY_BYTES) return key;
  throw new Rejected("INVALID_FIELD", `an idempotency key must be a string of 1 to ${MAX_KEY_BYTES} bytes of UTF-8`, {
    field: "idempotency_key",
    hint: 'name the work, as in "order/4711", or leave the option out',
  });
}

/** Returns `body` if it is the committed holder of `key`, in place of the requested transaction `id`. */
export function asHolder(body: object, id: string, key: string | undefined): Transaction | undefined {
  const t = body as Transaction;
  return key && t.idempotency_key === key && t.id !== id && t.replayed && isCommitted(t) ? guardOmitted(t) : undefined;
}

/**
 * Gives a holder's participants until the deadline to apply its commit, and returns its latest state. It does not
 * repeat the original request, which would run if the holder were forgotten meanwhile.
 */
export async function awaitHolder(api: Api, scope: Scope, t: Transaction): Promise<Transaction> {
  for (let poll = 1; t.state !== "committed"; poll++) {
    await scope.deadline.sleep(backoffMs(poll, 250));
    try {
      t = await api.get(scope, t.id);
      t.replayed = true;
    } catch (error) {
      return isForgotten(error) ? guardOmitted({ ...t, state: "committed" }) : t;
    }
  }
  return t;
}
