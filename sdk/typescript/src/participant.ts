import type { IncomingMessage, ServerResponse } from "node:http";
import { Api } from "./api.js";
import { Branches, type Setup } from "./branches.js";
import { type CallOptions, CLIENT_OPTIONS } from "./client-options.js";
import type { Schema } from "./contract.js";
import { type Database, once } from "./database.js";
import { UsageError } from "./errors.js";
import {
  type Action,
  type ActionOptions,
  checkName,
  type Declaration,
  type Definition,
  type ExternalActionOptions,
  type ExternalDefinition,
  type ExternalHandler,
  type Handler,
  Handlers,
} from "./handlers.js";
import { checkOptions, type OptionNames } from "./options.js";
import { checkPending } from "./pending.js";
import { dispatch, type Service } from "./protocol.js";
import { instanceName, Registrar, zoneName } from "./registrar.js";
import {
  type Answer,
  type FastifyScope,
  HttpError,
  type IncomingCall,
  mountFastify,
  type Serve,
  serveFetch,
  serveNode,
} from "./routes.js";
import { RunningCalls } from "./running.js";
import { type ConnectionOptions, env, isLoopback, lines, parseUrl, readSecret, reloading } from "./settings.js";
import { parseKeys } from "./signature.js";

const DENIAL_LOG_INTERVAL_MS = 60_000;

export interface ParticipantOptions {
  /** The URL under which the coordinator reaches this process's routes. */
  url: string;
  /** The keys that verify the coordinator's calls, from `assent service key`. */
  signingKeys?: readonly string[];
  /** A file with one such key on each line, which is reloaded when it changes. Default: `ASSENT_SERVICE_KEY_FILE`. */
  signingKeyFile?: string;
  /** Accept unsigned calls from other hosts. Anyone who can reach the routes can then run operations. */
  unsigned?: boolean;
  /** The coordinator to register with. Default: from the environment, as for the client. */
  coordinator?: ConnectionOptions;
  /** The name of this process among the service's instances. Default: derived from `url`. */
  instance?: string;
  /** Where this process runs. A node prefers the healthy instances in its own zone. Default: `ASSENT_ZONE`. */
  zone?: string;
  /** Bounds each wait of a handler for a database lock. Default: 2 seconds. */
  lockTimeoutMs?: number;
  /** Receives errors that no caller sees. Default: `console.error`. */
  onError?: (message: string, error: unknown) => void;
}

const PARTICIPANT_OPTIONS: OptionNames<ParticipantOptions> = {
  url: true,
  signingKeys: true,
  signingKeyFile: true,
  unsigned: true,
  coordinator: true,
  instance: true,
  zone: true,
  lockTimeoutMs: true,
  onError: true,
};
const OPERATION_OPTIONS: OptionNames<Declaration> = { params: true, locks: true };
const ACTION_OPTIONS: OptionNames<ActionOptions<unknown, unknown, unknown> & ExternalActionOptions<unknown, unknown>> = {
  ...OPERATION_OPTIONS,
  undo: true,
  undoSchema: true,
  timeoutMs: true,
  validate: true,
};

/** Defines a service whose operations and actions run in `database`. */
export function participant<Db>(name: string, database: Database<Db>, options: ParticipantOptions): Participant<Db> {
  return new Participant(name, database, options);
}

/** A service that takes part in transactions. Define its handlers, mount its routes, listen, and then `register`. */
export class Participant<Db> {
  readonly #service: Service<Db>;
  readonly #registrar: Registrar;
  readonly #coordinator: ConnectionOptions;
  readonly #localOnly: boolean;
  #started = false;
  #closed: Promise<void> | undefined;
  #headers: Record<string, string> = { "content-type": "application/json" };
  #deniedAt = -Infinity;

  /** @internal */
  constructor(name: string, database: Database<Db>, options: ParticipantOptions) {
    checkName("a service", name);
    checkOptions("participant", options, PARTICIPANT_OPTIONS);
    checkOptions("coordinator", options.coordinator, CLIENT_OPTIONS); // a program may pass the options of its client
    const url = parseUrl(options.url);
    const keys = loadKeys(options);
    this.#localOnly = !keys && !options.unsigned;
    if (this.#localOnly && !isLoopback(url.hostname)) {
      throw new UsageError(
        `${name} has no signing key, so anyone who can reach ${url.origin} could run its operations: set ASSENT_SERVICE_KEY_FILE, or unsigned: true`,
      );
    }
    const { onError = console.error } = options;
    const report = (message: string, error: unknown): void => onError(`assent: ${name}: ${message}`, error);
    const handlers = new Handlers<Db>();
    const branches = new Branches(name, database, options.lockTimeoutMs, report);
    const setup = async (): Promise<Setup> => {
      this.#started = true;
      const data = await branches.setup({
        service: name,
        prepared: handlers.operations.size > 0,
        actions: handlers.actions.size > 0,
      });
      // The echo distinguishes this service's responses from those of a program that takes over its address.
      this.#headers = { ...this.#headers, "assent-identity": data.identity };
      return data;
    };
    const { lockTimeoutMs } = options;
    this.#service = {
      name,
      handlers,
      branches,
      externalCalls: new RunningCalls(),
      keys,
      lockTimeoutMs,
      setup: once(setup),
      report,
    };
    this.#coordinator = options.coordinator ?? {};
    this.#registrar = new Registrar(new Api(this.#coordinator), {
      service: name,
      instance: options.instance ?? instanceName(url),
      zone: zoneName(options.zone ?? env("ASSENT_ZONE")),
      body: () => handlers.describe(url.href.replace(/\/+$/, "")),
      setup,
      report,
    });
  }

  /**
   * Defines an operation, which the payload's `op` names. It runs in a local transaction that is prepared, and that
   * commits with the distributed one. A `Refusal`, an invalid payload or a violated constraint votes no.
   */
  operation<Payload>(name: string, schema: Schema<Payload>, handler: Handler<Db, Payload>, declaration: Declaration = {}): this {
    checkOptions(`the operation ${name}`, declaration, OPERATION_OPTIONS);
    return this.#add("operations", name, { ...declaration, schema, handler } as Definition<Db>);
  }

  /**
   * Defines an action, which commits at once and takes effect exactly once. Without an undo, it runs after the commit
   * and is retried until it succeeds. This covers only work through `db`: for anything else, use `externalAction`.
   */
  action<Payload, Result, UndoPayload = Payload>(
    name: string,
    schema: Schema<Payload>,
    handler: Handler<Db, Payload, Result>,
    options: ActionOptions<Db, Payload, Result, UndoPayload> = {},
  ): this {
    checkOptions(`the action ${name}`, options, ACTION_OPTIONS);
    return this.#add("actions", name, { ...options, schema, handler } as Definition<Db>);
  }

  /**
   * Defines an action whose effect is outside the database, such as a payment. The handler is retried until it returns or
   * throws `Declined` or `Refusal`, even after an abort, and only then undone. Calls may repeat and overlap, so the provider
   * must deduplicate them by `call.idempotencyKey`.
   */
  externalAction<Payload, Result, UndoPayload = Payload>(
    name: string,
    schema: Schema<Payload>,
    handler: ExternalHandler<Payload, Result>,
    options: ExternalActionOptions<Payload, Result, UndoPayload> = {},
  ): this {
    checkOptions(`the action ${name}`, options, ACTION_OPTIONS);
    return this.#add("actions", name, { ...options, schema, handler, external: true } as ExternalDefinition);
  }

  /** The routes, as a Fastify plugin: `app.register(bank.fastify, { prefix: "/assent" })`. */
  readonly fastify = async (scope: FastifyScope): Promise<void> => mountFastify(this.#serve, scope);

  /** The routes, for `node:http`, Express and Connect. Mount them before any body parser. */
  readonly node = (request: IncomingMessage, response: ServerResponse): void => void serveNode(this.#serve, request, response);

  /**
   * The routes, for Hono, Next.js and other users of the Fetch API. They take GET and POST. They cannot see whether
   * a caller is local, so they need a signing key, or `unsigned`.
   */
  readonly fetch = (request: Request): Promise<Response> => serveFetch(this.#serve, request);

  /**
   * Checks the database, registers this instance, and keeps it registered until `close`. It waits for the database and
   * the coordinator to become available, and throws if the configuration is wrong.
   */
  async register(): Promise<void> {
    const { name, handlers } = this.#service;
    if (handlers.operations.size + handlers.actions.size === 0)
      throw new UsageError(`${name} has no operations or actions: define them before register()`);
    const unchecked = handlers.unchecked();
    if (unchecked.length > 0)
      console.warn(
        `assent: ${name}: the schemas of ${unchecked.join(", ")} have no JSON Schema, so a field that they drop goes unnoticed: ` +
          "see docs/guides/typescript.md#schemas-are-contracts",
      );
    await this.#registrar.start();
  }

  /**
   * Returns one text for each unfinished undoable action or message of this service that these handlers could not take, or would
   * take without a field. Call it in a deployment's pipeline, with the role `read-data`. It needs no database, and registers nothing.
   */
  async checkPending(options: CallOptions = {}): Promise<string[]> {
    checkOptions("checkPending", options, { signal: true });
    const api = new Api(this.#coordinator);
    try {
      return await checkPending(api, this.#service.name, this.#service.handlers, options.signal);
    } finally {
      api.close();
    }
  }

  /**
   * Deregisters this instance, waits for its running external actions, each for at most its timeout, and closes its extra
   * connections. Call it before the server stops. The pool stays open.
   */
  close(): Promise<void> {
    return (this.#closed ??= this.#close());
  }

  async #close(): Promise<void> {
    await this.#registrar.stop();
    await this.#service.externalCalls.drain();
    await this.#service.branches.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #add(kind: "operations" | "actions", name: string, definition: Action<Db>): this {
    if (this.#started)
      throw new UsageError(`${name} is defined too late: define all handlers before the participant registers or serves a call`);
    this.#service.handlers.add(kind, name, definition);
    return this;
  }

  readonly #serve: Serve = async (read) => {
    const { status, body, headers } = await this.#answer(read);
    return { status, body, headers: headers ? Object.assign({}, this.#headers, headers) : this.#headers };
  };

  async #answer(read: () => Promise<IncomingCall>): Promise<Answer> {
    try {
      const call = await read();
      if (this.#localOnly) checkLocal(call);
      return await dispatch(this.#service, call);
    } catch (error) {
      if (!(error instanceof HttpError)) {
        this.#service.report("cannot serve a call", error);
        return error instanceof UsageError
          ? failure(/^TABLES_(MISSING|INCOMPLETE):/.test(error.message) ? 503 : 500, error.message)
          : failure(503, "the call failed: see the participant's log");
      }
      if (error.status === 401 && performance.now() - this.#deniedAt >= DENIAL_LOG_INTERVAL_MS) {
        this.#deniedAt = performance.now();
        this.#service.report("rejected an unauthenticated call, which is logged at most once a minute", error.message);
      }
      return failure(error.status, error.message);
    }
  }
}

const failure = (status: number, error: string): Answer => ({ status, body: JSON.stringify({ error }) });

/** The routes often share a port that listens on every interface, or that a local proxy exposes. */
function checkLocal({ address, headers }: IncomingCall): void {
  const hops = [address ?? "", ...(headers["x-forwarded-for"]?.split(",") ?? [])];
  if (!headers.forwarded && hops.every((hop) => isLoopback(hop.trim()))) return;
  const why = address ? "accepts only local calls" : "cannot see the caller's address";
  throw new HttpError(401, `the service has no signing key, and ${why}: set ASSENT_SERVICE_KEY_FILE, or unsigned: true`);
}

function loadKeys({ signingKeys, signingKeyFile }: ParticipantOptions): (() => Buffer[]) | undefined {
  if (signingKeys && signingKeyFile) throw new UsageError("set only one of signingKeys and signingKeyFile");
  if (signingKeys) return reloading("the signing keys", () => parseKeys(signingKeys));
  const file = signingKeyFile ?? env("ASSENT_SERVICE_KEY_FILE");
  return file === undefined ? undefined : reloading("the signing keys", () => parseKeys(lines(readSecret(file))));
}
