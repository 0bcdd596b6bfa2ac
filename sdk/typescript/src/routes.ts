// Connects a participant to node:http, Fastify and the Fetch API.
import type { IncomingMessage, ServerResponse } from "node:http";
import { finished } from "node:stream/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { UsageError } from "./errors.js";

const MAX_BODY_BYTES = 20 << 20;
/** How long a server gets to send a response if it does not say when it has, as with the Fetch API. */
const DELIVERY_MS = 100;

/** A request from the coordinator. The names of its headers are in lowercase. */
export interface IncomingCall {
  method: string;
  url: string;
  headers: Record<string, string | undefined>;
  body: Uint8Array;
  /** The caller's address, if the server reveals it. */
  address?: string;
  /** Waits until the response has left the process, as far as the server reveals that. Call it once the answer is ready. */
  delivered(): Promise<unknown>;
}

export interface Answer {
  status: number;
  body: string;
  headers?: Record<string, string>;
}

/** A response that is neither a vote nor an outcome. */
export class HttpError extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** Serves the call that `read` returns. It turns every error into an answer. */
export type Serve = (read: () => Promise<IncomingCall>) => Promise<Answer & { headers: Record<string, string> }>;

type NodeRequest = IncomingMessage & { body?: unknown; rawBody?: unknown };

/** The part of a Fastify instance that the plugin uses, so that the package's types do not depend on Fastify. */
export interface FastifyScope {
  removeAllContentTypeParsers(): unknown;
  addContentTypeParser(type: string, parser: () => Promise<undefined>): unknown;
  all(path: string, handler: (request: { raw: IncomingMessage }, reply: FastifyReply) => Promise<unknown>): unknown;
}

interface FastifyReply {
  raw?: ServerResponse;
  code(status: number): unknown;
  headers(values: Record<string, string>): unknown;
}

/** Work is not canceled when the coordinator disconnects: its retry gets the recorded vote. */
export async function serveNode(serve: Serve, request: NodeRequest, response: ServerResponse): Promise<void> {
  const { status, headers, body } = await serve(() => readNode(request, response));
  if (response.headersSent) return; // a framework's timeout has responded
  response.writeHead(status, { ...sendable(headers, request), "content-length": Buffer.byteLength(body) }).end(body);
  request.resume();
}

export function mountFastify(serve: Serve, scope: FastifyScope): void {
  // Signatures and digests need the raw body. Fastify confines these changes to the plugin's routes.
  scope.removeAllContentTypeParsers();
  scope.addContentTypeParser("*", async () => undefined);
  scope.all("/*", async ({ raw }, reply) => {
    const { status, headers, body } = await serve(() => readNode(raw, reply.raw));
    raw.resume();
    reply.code(status);
    reply.headers(sendable(headers, raw));
    return body;
  });
}

export async function serveFetch(serve: Serve, request: Request): Promise<Response> {
  const { status, headers, body } = await serve(async () => ({
    method: request.method,
    url: request.url,
    headers: Object.fromEntries(request.headers),
    body: await (request.bodyUsed ? keptBody(undefined) : readBody(request.body ?? [])),
    delivered: () => sleep(DELIVERY_MS),
  }));
  return new Response(body, { status, headers });
}

/** HTTP/2 has no header Connection. */
function sendable(headers: Record<string, string>, request: IncomingMessage): Record<string, string> {
  if (request.httpVersionMajor !== 2) return headers;
  const { connection: _connection, ...others } = headers;
  return others;
}

async function readNode(request: NodeRequest, response: ServerResponse | undefined): Promise<IncomingCall> {
  return {
    method: request.method ?? "",
    url: request.url ?? "",
    headers: request.headers as IncomingCall["headers"], // only Set-Cookie is a list
    address: request.socket.remoteAddress,
    delivered: () => (response ? finished(response) : sleep(DELIVERY_MS)),
    body: await (request.readableDidRead
      ? keptBody(request.rawBody ?? request.body)
      : readBody(request.iterator({ destroyOnReturn: false }))),
  };
}

function keptBody(body: unknown): Uint8Array {
  if (body instanceof Uint8Array) return body;
  throw new UsageError(
    "a body parser has consumed the request, but signatures and digests need its raw bytes: mount the participant before express.json() or its equivalent",
  );
}

async function readBody(stream: AsyncIterable<Uint8Array> | Uint8Array[]): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  try {
    for await (const chunk of stream) {
      if ((size += chunk.length) > MAX_BODY_BYTES) break;
      chunks.push(chunk);
    }
  } catch {
    throw new HttpError(400, "the body is truncated");
  }
  if (size > MAX_BODY_BYTES) throw new HttpError(413, `the body has more than ${MAX_BODY_BYTES} bytes`);
  return Buffer.concat(chunks);
}
