// Recognizes MySQL, which pg reports with errors that look temporary and vary with the length of its greeting.
import { connect } from "node:net";
import { ignore } from "./deadline.js";

const GREETING_MS = 2000;
/** What follows the first byte of the length: its other bytes, sequence number 0, and protocol version 10. */
const GREETING = Buffer.from([0, 0, 0, 10]);

export const SUPPORTED =
  'this SDK supports only PostgreSQL: for MySQL or MariaDB, declare operations for "assent agent mysql" (docs/guides/mysql.md)';

/** Connects, and sends nothing. MySQL and MariaDB speak first, while PostgreSQL waits for the client. */
export function greetsLikeMysql({ host, port }: { host: string; port: number }): Promise<boolean> {
  const socket = connect({ host, port, signal: AbortSignal.timeout(GREETING_MS) }).on("error", ignore);
  return new Promise<boolean>((resolve) => {
    socket.once("data", (data: Buffer) => resolve(GREETING.equals(data.subarray(1, 5))));
    socket.once("close", () => resolve(false));
  }).finally(() => socket.destroy());
}
