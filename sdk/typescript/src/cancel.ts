// PostgreSQL's cancel request. It needs no connection slot, and poolers forward it.
import type { EventEmitter } from "node:events";
import type { Duplex } from "node:stream";
import type { Client, PoolClient } from "pg";
import { Deadline } from "./deadline.js";

const CANCEL_MS = 5000;

/** What the types of pg omit. Its own `cancel` ignores TLS and socket errors. */
interface Backend {
  processID: number;
  secretKey: number;
  native?: { cancel(done: (error?: Error) => void): void };
}

interface Wire extends EventEmitter {
  stream: Duplex;
  sslNegotiation?: string;
  connect(portOrPath: number | string, host?: string): void;
  requestSsl(): void;
  cancel(processID: number, secretKey: number): void;
}

/** Cancels the statement that `client` is running, through `messenger`, an unconnected client with the same settings. */
export async function cancelStatement(client: PoolClient, messenger: Client): Promise<void> {
  const { processID, secretKey, native } = client as unknown as Backend;
  if (native) return new Promise((resolve, reject) => native.cancel((error) => (error ? reject(error) : resolve())));
  const { host, port, ssl } = messenger;
  const wire = messenger.connection as unknown as Wire;
  const closed = new Promise((resolve, reject) => wire.on("end", resolve).on("error", reject));
  if (ssl && wire.sslNegotiation !== "direct") wire.once("connect", () => wire.requestSsl());
  wire.once(ssl ? "sslconnect" : "connect", () => wire.cancel(processID, secretKey));
  if (host.startsWith("/")) wire.connect(`${host}/.s.PGSQL.${port}`);
  else wire.connect(port, host);
  await new Deadline(CANCEL_MS).race(closed).finally(() => wire.stream.destroy());
}
