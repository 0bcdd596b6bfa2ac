import { createHmac, timingSafeEqual } from "node:crypto";
import { UsageError } from "./errors.js";
import { HttpError, type IncomingCall } from "./routes.js";

const MAX_SKEW_SECONDS = 3600;
const SIGNED_HEADERS = [
  "action",
  "attempt",
  "branch",
  "cluster",
  "forgotten-below",
  "identity",
  "service",
  "shard",
  "shards",
  "term",
  "token",
  "transaction",
  "when",
];

export function parseKeys(texts: readonly string[]): Buffer[] {
  if (texts.length === 0 || !texts.every((text) => /^whsec_[A-Za-z0-9+/]{22,}={0,2}$/.test(text))) {
    throw new UsageError('a signing key is "whsec_" followed by base64, as printed by "assent service key"');
  }
  return texts.map((text) => Buffer.from(text.slice("whsec_".length), "base64"));
}

/** Verifies that the coordinator signed the body, in the Standard Webhooks format. */
export function verifyBody(keys: Buffer[], call: IncomingCall): void {
  verify(keys, call, "webhook-signature", "", call.body);
}

/** Verifies the `Assent-…` headers of an action, whose body is only the payload. */
export function verifyHeaders(keys: Buffer[], call: IncomingCall): void {
  verify(
    keys,
    call,
    "assent-signature",
    "headers:",
    SIGNED_HEADERS.map((name) => `${call.headers[`assent-${name}`] ?? ""}\n`).join(""),
  );
}

/**
 * Verifies that the signature is for this work, because the URL is not signed. Only new work must be `recent`:
 * otherwise a wrong clock would leave transactions in doubt.
 */
export function verifySubject(call: IncomingCall, subject: string, recent: boolean): void {
  if (call.headers["webhook-id"] !== subject) throw new HttpError(401, "the signature is for other work");
  if (recent && !(Math.abs(Date.now() / 1000 - Number(call.headers["webhook-timestamp"])) <= MAX_SKEW_SECONDS)) {
    throw new HttpError(
      401,
      "the signature's timestamp differs from this service's clock by more than an hour: synchronize the clocks",
    );
  }
}

function verify(keys: Buffer[], { headers }: IncomingCall, header: string, prefix: string, content: Uint8Array | string): void {
  const { "webhook-id": id, "webhook-timestamp": timestamp = "", [header]: signatures } = headers;
  if (!id || !/^\d+$/.test(timestamp) || !signatures)
    throw new HttpError(401, "the call is not signed: start the nodes with --signing-keys");
  const given = signatures.split(" ").map((signature) => Buffer.from(signature));
  for (const key of keys) {
    const expected = Buffer.from(
      `v1,${createHmac("sha256", key).update(`${prefix}${id}.${timestamp}.`).update(content).digest("base64")}`,
    );
    if (given.some((signature) => signature.length === expected.length && timingSafeEqual(signature, expected))) return;
  }
  throw new HttpError(401, 'no signature matches this service\'s key: compare it with "assent service key"');
}
