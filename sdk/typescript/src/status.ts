// Reads the bodies of responses. That of an error is a google.rpc.Status.
import { Rejected } from "./errors.js";
import { isObject, parse } from "./json.js";
import type { HttpResponse } from "./transport.js";

export function parseObject(text: string): Record<string, unknown> {
  try {
    const value = parse(text);
    return isObject(value) ? value : {};
  } catch {
    return {};
  }
}

function detailsOf(status: Record<string, unknown>): Record<string, unknown>[] {
  return Array.isArray(status.details) ? status.details.filter(isObject) : [];
}

/** Returns undefined for a proxy's response. */
export function readRejection(response: HttpResponse): Rejected | undefined {
  const status = parseObject(response.body);
  const info = detailsOf(status).find((detail) => detail.domain === "assent");
  if (typeof info?.reason !== "string") return undefined;
  const metadata = isObject(info.metadata) ? (info.metadata as Record<string, string>) : {};
  return new Rejected(info.reason, String(status.message), metadata);
}

/** Returns the delay that the body requests, or 0. It is more precise than Retry-After, which has whole seconds. */
export function retryDelayMs(response: HttpResponse): number {
  const info = detailsOf(parseObject(response.body)).find((detail) => detail.retryDelay);
  const seconds = Number.parseFloat(String(info?.retryDelay)) || 0;
  return 1000 * seconds;
}
