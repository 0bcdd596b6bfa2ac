import { createHash } from "node:crypto";
import type { Branches, Setup } from "./branches.js";
import type { Decoded } from "./contract.js";
import { Declined, encodeRefusal, Refusal } from "./errors.js";
import { type Action, type Call, type Contracts, decodeUndo, type ExternalDefinition, type Handlers } from "./handlers.js";
import { timeOf } from "./ids.js";
import { isObject, members, parse, split, stringify } from "./json.js";
import { cannotUndo, decline, inputOf, MOVE_ON, type Policy, policyOf, withFieldHeaders } from "./misfits.js";
import { inside } from "./nesting.js";
import { type Answer, HttpError, type IncomingCall } from "./routes.js";
import type { RunningCalls } from "./running.js";
import { verifyBody, verifyHeaders, verifySubject } from "./signature.js";

/** Matches the end of the path, because some frameworks remove the prefix under which a handler is mounted. */
const ROUTE = /\/(?:(prepare|commit|rollback|status|in-doubt)|actions\/([^/]+)\/(do|undo|validate))$/;
const IDEMPOTENCY_KEY = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\/[1-9]\d*\/(do|undo)$/;
/** How long a provider is trusted to remember an idempotency key, and thus its refusal. */
const KEY_LIFETIME_MS = 3_600_000;
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export interface Service<Db> {
  name: string;
  handlers: Handlers<Db>;
  branches: Branches<Db>;
  externalCalls: RunningCalls;
  lockTimeoutMs: number | undefined;
  /** The signing keys, or undefined if calls need no signature. */
  keys: (() => Buffer[]) | undefined;
  setup(): Promise<Setup>;
  report(message: string, error: unknown): void;
}

/** Checks a call's signature and form, and passes it to the database. */
export function dispatch<Db>(service: Service<Db>, call: IncomingCall): Promise<Answer> {
  const [path = "", query] = call.url.split("?", 2);
  const [, route, name = "", phase = ""] = ROUTE.exec(path) ?? [];
  const action = service.handlers.actions.get(name);
  if (route ? route !== "in-doubt" && service.handlers.operations.size === 0 : !action || (phase === "undo" && !action.undo))
    throw new HttpError(404, "no such route");
  const method = route === "in-doubt" ? "GET" : "POST";
  if (call.method !== method) throw new HttpError(405, `the method must be ${method}`);
  if (service.keys) verifyBody(service.keys(), call);
  if (route === "in-doubt") return list(service, call, new URLSearchParams(query));
  if (!/^application\/json\s*(;|$)/i.test(call.headers["content-type"] ?? ""))
    throw new HttpError(415, "the content type must be application/json");
  return action ? serveAction(service, call, name, action, phase) : serveBranch(service, call, route ?? "");
}

async function list<Db>(service: Service<Db>, call: IncomingCall, query: URLSearchParams): Promise<Answer> {
  if (service.keys) verifySubject(call, "in-doubt", true);
  await service.setup();
  return service.branches.call("in_doubt", {
    service: service.name,
    limit: query.get("limit") ?? undefined,
    after: query.get("after") ?? undefined,
  });
}

async function serveBranch<Db>(service: Service<Db>, call: IncomingCall, phase: string): Promise<Answer> {
  const { text, value } = decode(call.body);
  if (!isObject(value)) throw new HttpError(400, "the body is not a JSON object");
  const { operations, ...fields } = value;
  const branch = `${String(fields.transaction)}/${String(fields.branch)}`;
  if (service.keys) verifySubject(call, `${branch}/${phase}`, phase === "prepare");
  await service.setup();
  const request = { service: service.name, phase, call: fields, lock_timeout_ms: service.lockTimeoutMs };
  if (phase !== "prepare") return service.branches.call(phase === "status" ? "status" : "finish", request, branch);

  if (!Array.isArray(operations) || !operations.every((op): op is { payload: unknown } => isObject(op) && "payload" in op)) {
    throw new HttpError(400, "operations must be a list of objects with a payload");
  }
  const policy = policyOf(call);
  const steps: Awaited<ReturnType<Handlers<Db>["decodeOperation"]>>[] = [];
  const sources = split(members(text).get("operations")!).map((op) => members(op).get("payload")!);
  for (const [i, { payload }] of operations.entries()) steps.push(await service.handlers.decodeOperation(payload, sources[i]!));
  const declined = decline(policy, steps);
  if (declined) return declined;
  const digest = digestOf(sources);
  const context: Call = {
    transaction: String(fields.transaction),
    branch: Number(fields.branch),
    token: String(fields.token ?? ""),
    headers: call.headers,
  };
  let position: number | undefined; // of the operation that is running or has failed
  const answer = await service.branches.work({ ...request, count: operations.length, digest }, branch, async (db) => {
    const results = [];
    for (const step of steps) {
      position = results.length;
      const input = inputOf(step, policy);
      results.push(await inside(context.transaction, () => step.handler!(db, input, context)));
    }
    position = undefined;
    return results;
  });
  return position === undefined ? answer : withPosition(answer, position);
}

/** Names the refused operation, if the answer is a no vote. */
function withPosition(answer: Answer, position: number): Answer {
  const body = JSON.parse(answer.body) as { vote?: string };
  return body.vote === "no" ? { ...answer, body: JSON.stringify({ ...body, position }) } : answer;
}

async function serveAction<Db>(
  service: Service<Db>,
  call: IncomingCall,
  name: string,
  action: Action<Db> & Contracts,
  phase: string,
): Promise<Answer> {
  const { headers } = call;
  const key = headers["idempotency-key"] ?? "";
  if (service.keys) {
    verifyHeaders(service.keys(), call);
    verifySubject(
      call,
      `${key}/${name.replaceAll(".", "%2E")}`,
      phase === "do" && !!action.undo && headers["assent-when"] !== "after_commit",
    );
  }
  const [transaction = "", branch, keyPhase] = key.split("/");
  if (keyPhase !== phase) throw new HttpError(400, `Idempotency-Key is not transaction/branch/${phase}`);
  const { text, value } = decode(call.body);
  const payload = phase !== "undo" ? value : isObject(value) ? value.payload : undefined;
  if (payload === undefined) throw new HttpError(400, "the body has no payload");
  const { identity } = await service.setup();
  // The database checks the calls that reach it.
  if (phase === "validate" || action.external) {
    if ((headers["assent-identity"] || identity) !== identity || (headers["assent-service"] || service.name) !== service.name) {
      throw new HttpError(421, "the call is meant for another service or other data");
    }
  }
  if (action.external && phase !== "validate" && !IDEMPOTENCY_KEY.test(key))
    throw new HttpError(400, `Idempotency-Key is not transaction/branch/${phase}`);

  const policy = policyOf(call);
  let decoded = await decodeAction(action, phase, payload, policy);
  // Only a do before the decision may refuse a rounded number. A message must be delivered, and an undo must run.
  let rounded: string[] = [];
  if (phase === "do" && action.undo && !headers["assent-when"]) decoded = action.contract.exactly(decoded, text);
  else if (phase === "do") rounded = action.contract.roundedIn(text);
  const declined = decline(policy, [decoded]);
  if (declined) return declined;
  if (phase === "validate") return validateAction(action, decoded);
  const context: Call = { transaction, branch: Number(branch), token: headers["assent-token"] ?? "", headers };
  const input = (): unknown => inputOf(decoded, policy);
  if (action.external) {
    if (service.externalCalls.isDraining)
      return { status: 421, body: '{"error":"the instance is shutting down"}', headers: MOVE_ON };
    const answer = callExternal(action, phase, input, isObject(value) ? value.result : null, context).catch((error: unknown) => {
      service.report(`the external action ${name} failed in ${key}`, error);
      return (
        cannotUndo(error, decoded) ?? { status: 500, body: stringify({ error: "the call failed: see the participant's log" }) }
      );
    });
    service.externalCalls.add(answer, call.delivered, action.timeoutMs!);
    return phase === "do" ? withFieldHeaders(await answer, decoded, policy, rounded) : answer;
  }

  const request = {
    service: service.name,
    phase,
    headers: Object.fromEntries(
      Object.entries(headers).filter(([header]) => /^(idempotency-key$|assent-(?!signature))/.test(header)),
    ),
    undoable: !!action.undo,
    digest: digestOf([call.body]),
    lock_timeout_ms: service.lockTimeoutMs,
  };
  const id = `${transaction}/${branch}`;
  if (phase === "do") {
    const answer = await service.branches.work(request, id, async (db) => [
      await inside(transaction, () => action.handler(db, input(), context)),
    ]);
    return withFieldHeaders(answer, decoded, policy, rounded);
  }
  let failure: unknown;
  const answer = await service.branches.work(request, id, async (db, stored) => {
    try {
      await inside(transaction, () => action.undo?.(db, input(), parse(stored ?? "null"), context));
      return [];
    } catch (error) {
      throw (failure = error);
    }
  });
  return (answer.status === 500 && cannotUndo(failure, decoded)) || answer;
}

function decodeAction(action: Contracts, phase: string, payload: unknown, { ignored }: Policy): Promise<Decoded> {
  if (phase === "undo") return decodeUndo(action, payload, ignored);
  return phase === "do" ? action.contract.judge(payload) : action.contract.decode(payload);
}

async function callExternal(
  action: ExternalDefinition,
  phase: string,
  input: () => unknown,
  result: unknown,
  context: Call,
): Promise<Answer> {
  const { transaction, branch } = context;
  const call = { ...context, idempotencyKey: `${transaction}/${branch}/${phase}` };
  try {
    if (phase === "do") return { status: 200, body: stringify(await inside(transaction, () => action.handler(input(), call))) };
    await inside(transaction, () => action.undo?.(input(), result ?? null, { ...call, doKey: `${transaction}/${branch}/do` }));
    return { status: 200, body: "{}" };
  } catch (error) {
    if (phase !== "do" || !(error instanceof Refusal)) throw error;
    // `refused` promises that no earlier attempt can still take effect, which only the provider's record can show.
    const isFinal = error instanceof Declined && Date.now() - timeOf(transaction) < KEY_LIFETIME_MS;
    return { status: 422, body: stringify({ ...encodeRefusal(error), ...(isFinal && { refused: true }) }) };
  }
}

async function validateAction<Db>(action: Action<Db>, decoded: Decoded): Promise<Answer> {
  try {
    const input = decoded.input();
    await action.validate?.(input);
    return { status: 200, body: "{}" };
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    return { status: 422, body: stringify(encodeRefusal(error)) };
  }
}

function decode(body: Uint8Array): { text: string; value: unknown } {
  try {
    const text = utf8.decode(body);
    return { text, value: parse(text) };
  } catch {
    throw new HttpError(400, "the body is not JSON in UTF-8");
  }
}

/** The checksum of the payloads, each exactly as it was spelled. */
function digestOf(payloads: (string | Uint8Array)[]): string {
  let digest = Buffer.alloc(0);
  for (const payload of payloads) digest = createHash("sha256").update(digest).update(payload).digest();
  return digest.toString("hex");
}
