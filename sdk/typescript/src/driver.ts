// The driver's connection below a local transaction. The types are structural, so that no driver is imported.
import type { EventEmitter } from "node:events";
import type { Client, ClientConfig, PoolClient } from "pg";
import { cancelStatement } from "./cancel.js";
import { isObject } from "./json.js";

/** A connection of pg or mysql2. */
export interface DriverConnection extends EventEmitter {
  destroy?(): void;
}

export const isConnection = (value: unknown): value is DriverConnection =>
  isObject(value) && typeof value.on === "function" && ("connectionParameters" in value || "beginTransaction" in value);

/** The driver also fails the next query, and its pool discards the connection. */
function onLostConnection(): void {}

/** Node ends the process after an `error` event that has no listener. */
function listenForErrors(emitter: EventEmitter): void {
  emitter.off("error", onLostConnection).on("error", onLostConnection);
}

/** Keeps the process alive when the server closes a connection of a pg pool, whether that is idle or in use. */
export function survivePoolErrors(pool: unknown): void {
  if (!isObject(pool) || typeof pool.totalCount !== "number" || typeof pool.on !== "function") return;
  listenForErrors((pool as unknown as EventEmitter).off("acquire", listenForErrors).on("acquire", listenForErrors));
}

/** Closes a connection, which rolls its transaction back. Its pool will not lend it again. */
export async function destroy(connection: DriverConnection): Promise<void> {
  listenForErrors(connection);
  if (!("connectionParameters" in connection)) return connection.destroy?.();
  const client = connection as unknown as Client & PoolClient;
  try {
    // The server would finish a running statement, and keep its locks meanwhile.
    const messenger = new (client.constructor as typeof Client)(connection.connectionParameters as ClientConfig);
    await cancelStatement(client, messenger);
  } finally {
    const ended = client.end();
    client.connection?.stream.destroy(); // the server may not respond
    await ended; // until then, Knex would lend it again
  }
}
