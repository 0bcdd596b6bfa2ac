import { createHash, randomUUID } from "node:crypto";
import { Rejected } from "./errors.js";

/** Returns a new transaction id: a UUIDv7 with the current time. */
export function newId(): string {
  return idAt(Date.now(), randomDigits());
}

/** Returns the time in a transaction's id, in milliseconds since 1970. */
export const timeOf = (id: string): number => Number.parseInt(id.slice(0, 8) + id.slice(9, 13), 16);

const randomDigits = (): string => randomUUID().slice(0, 3);

/** The three digits after the version, which select the home shard. */
const digitsOf = (id: string): string => id.slice(15, 18);

const digitsOfKey = (key: string): string => createHash("sha256").update(key).digest("hex").slice(0, 3);

function idAt(ms: number, digits: string): string {
  const time = Math.max(ms, 0).toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-7${digits}${randomUUID().slice(18)}`;
}

/** Stamps ids with the time of their home shard, which validates them against its own clock. */
export class Ids {
  #shards = 1;
  #aheadMs = new Map<number, number>();

  /** Calls `begin` with a new id that has the home shard of `key` or `like`, and again if the id is rejected for its time. */
  async use<T>(key: string | undefined, like: string | undefined, begin: (id: string) => Promise<T>): Promise<T> {
    const digits = key ? digitsOfKey(key) : like ? digitsOf(like) : randomDigits();
    const home = Number.parseInt(digits, 16);
    for (let attempt = 1; ; attempt++) {
      try {
        return await begin(idAt(Date.now() + (this.#aheadMs.get(home % this.#shards) ?? 0), digits));
      } catch (error) {
        if (attempt === 3 || !(error instanceof Rejected) || !["ID_EXPIRED", "ID_FROM_FUTURE"].includes(error.reason))
          throw error;
        const now = Number(error.details.coordinator_time_ms);
        const shards = Number(error.details.shards);
        if (!Number.isSafeInteger(now) || !(shards >= 1)) throw error;
        if (shards !== this.#shards) this.#aheadMs.clear();
        this.#shards = shards;
        this.#aheadMs.set(home % shards, now - Date.now());
      }
    }
  }
}
