import { Contract, type Decoded, Misfit, type Schema, undecodable } from "./contract.js";
import { UsageError } from "./errors.js";
import { type AsJson, isObject } from "./json.js";
import { duration, encodeLocks, type LockMode } from "./transaction.js";

/** Leaves time for a provider that takes 30 seconds. */
const EXTERNAL_TIMEOUT_MS = 35_000;

/** The call that a handler serves. */
export interface Call {
  transaction: string;
  branch: number;
  /** The fencing token. It rises from one message of an order key to the next. */
  token: string;
  /** The request's headers, such as `traceparent`, with lowercase names. */
  headers: Readonly<Record<string, string | undefined>>;
}

/** Does its work through `db`, and returns a JSON result or nothing. It throws `Refusal` to abort the transaction. */
export type Handler<Db, Payload, Result = unknown> = (db: Db, payload: Payload, call: Call) => Result | PromiseLike<Result>;

type ScalarType = "integer" | "number" | "string" | "uuid" | "boolean" | "json";

/** Lets the coordinator derive the locks from each payload, so that clients name no keys. */
export interface Declaration {
  /** The members of the payload that the locks use. A type with `?`, such as `"integer?"`, is optional. */
  params?: Record<string, `${ScalarType}${"" | "[]"}${"" | "?"}`>;
  /** Templates such as `"accounts/{account}"`. */
  locks?: readonly (string | { key: string; mode?: LockMode })[];
}

export interface ActionOptions<Db, Payload, Result, UndoPayload = Payload> extends Declaration {
  /** The compensation. With it, the action runs before the decision, and may declare locks. It gets the result as JSON. */
  undo?: (db: Db, payload: UndoPayload, result: AsJson<Result>, call: Call) => unknown;
  /** Decodes the undo's payload. Name only what the undo needs, so that it can take older payloads. Default: the action's schema. */
  undoSchema?: Schema<UndoPayload>;
  /**
   * How long the coordinator waits for each call. With an undo, it extends the transaction's default timeout.
   * Default: 35 seconds for an external action, and otherwise the coordinator's.
   */
  timeoutMs?: number;
  /** Checks the payload of an after-commit action before the decision, in addition to the schema. It throws `Refusal`. */
  validate?: (payload: Payload) => unknown;
}

export interface Definition<Db> extends ActionOptions<Db, unknown, unknown> {
  external?: false;
  schema: Schema<unknown>;
  handler: Handler<Db, unknown>;
}

/** The call that an external action serves. */
export interface ExternalCall extends Call {
  /** Pass this to the provider. It is the same for every retry, and differs between an action and its undo. */
  idempotencyKey: string;
}

/** Calls another system, and returns a JSON result or nothing. It throws `Declined` or `Refusal` only if the call had no effect. */
export type ExternalHandler<Payload, Result = unknown> = (payload: Payload, call: ExternalCall) => Result | PromiseLike<Result>;

export interface ExternalActionOptions<Payload, Result, UndoPayload = Payload> extends Omit<
  ActionOptions<never, Payload, Result, UndoPayload>,
  "undo"
> {
  /**
   * The compensation, which runs only after the action has succeeded. `call.doKey` is the action's idempotency key.
   * Keep the result small: if the coordinator cannot store it, the transaction aborts and the undo gets null.
   */
  undo?: (payload: UndoPayload, result: AsJson<Result>, call: ExternalCall & { doKey: string }) => unknown;
}

export interface ExternalDefinition extends ExternalActionOptions<unknown, unknown> {
  external: true;
  schema: Schema<unknown>;
  handler: ExternalHandler<unknown>;
}

export type Action<Db> = Definition<Db> | ExternalDefinition;

/** The schemas of a definition, as they judge payloads. */
export interface Contracts {
  contract: Contract;
  undoContract?: Contract;
}

/** A service's operations and actions. */
export class Handlers<Db> {
  readonly operations = new Map<string, Definition<Db> & Contracts>();
  readonly actions = new Map<string, Action<Db> & Contracts>();

  add(kind: "operations" | "actions", name: string, definition: Action<Db>): void {
    const { schema, handler, params = {}, locks, undo, undoSchema, timeoutMs } = definition;
    if (this[kind].has(name)) throw new UsageError(`${name} is defined twice`);
    if (kind === "actions") checkName("an action", name);
    if (!isSchema(schema) || typeof handler !== "function") {
      throw new UsageError(`${name} needs a Standard Schema for its payload, such as one from Zod, and then a function`);
    }
    if (undoSchema !== undefined && !(undo && isSchema(undoSchema)))
      throw new UsageError(`the undoSchema of ${name} must be a Standard Schema, and needs an undo`);
    if (timeoutMs !== undefined && !(Number.isFinite(timeoutMs) && timeoutMs > 0))
      throw new UsageError(`the timeoutMs of ${name} must be a positive number of milliseconds`);
    if (kind === "actions" && locks && !undo)
      throw new UsageError(`${name} runs after the commit and takes no locks, because it has no undo`);
    for (const lock of locks ?? []) {
      if (typeof lock !== "string" && String(lock.mode) === "commute")
        throw new UsageError(`${name} cannot use the lock mode commute, which is only for reservations: use exclusive`);
      for (const [, param = ""] of (typeof lock === "string" ? lock : lock.key).matchAll(/\{([^}]*)\}/g)) {
        if (!Object.hasOwn(params, param))
          throw new UsageError(`a lock of ${name} uses {${param}}: declare its type, as in params: { ${param}: "integer" }`);
      }
    }
    const contracts = {
      contract: new Contract(name, schema, Object.keys(params)),
      undoContract: undoSchema && new Contract(`the undo of ${name}`, undoSchema),
    };
    if (definition.external) this.actions.set(name, { ...definition, ...contracts, timeoutMs: timeoutMs ?? EXTERNAL_TIMEOUT_MS });
    else this[kind].set(name, { ...definition, ...contracts });
  }

  /** Decodes a payload for the operation that its `op` names. A service with one operation needs no `op`. `text` is its source. */
  async decodeOperation(payload: unknown, text: string): Promise<Decoded & { handler?: Handler<Db, unknown> }> {
    const names = [...this.operations.keys()];
    const op = (isObject(payload) ? payload.op : undefined) ?? (names.length === 1 ? names[0] : undefined);
    const found = typeof op === "string" && this.operations.get(op);
    if (!found) return undecodable(new Misfit(`the payload's "op" must be one of: ${names.join(", ")}`));
    return { ...found.contract.exactly(await found.contract.judgeOperation(payload), text), handler: found.handler };
  }

  /** Returns the names of the handlers whose schemas do not reveal which fields they drop. */
  unchecked(): string[] {
    return [...this.operations, ...this.actions].filter(([, { contract }]) => !contract.findsUnknownFields).map(([name]) => name);
  }

  /** Returns the members of the registration that describe the handlers, which are served under `base`. */
  describe(base: string): { http: object } {
    const declare = ({ params, locks }: Declaration): object => ({ params, locks: encodeLocks(locks) });
    const actions = [...this.actions].map(([name, action]) => {
      const url = `${base}/actions/${name}`;
      return [
        name,
        {
          do: `${url}/do`,
          validate: `${url}/validate`,
          timeout: duration(action.timeoutMs),
          ...(action.undo && { undo: `${url}/undo`, ...declare(action) }),
          // An undo cannot stop a call that is on its way to a provider, so it must not overtake an external action.
          ...(action.undo && !action.external && { tombstone: true }),
        },
      ];
    });
    const operations = [...this.operations];
    return {
      ...(actions.length > 0 && { actions: Object.fromEntries(actions) }),
      http: { in_doubt: `${base}/in-doubt` }, // even without operations, because it also reports a failing clean-up
      ...(operations.length > 0 && {
        http: {
          prepare: `${base}/prepare`,
          commit: `${base}/commit`,
          rollback: `${base}/rollback`,
          status: `${base}/status`,
          in_doubt: `${base}/in-doubt`,
        },
        capabilities: ["one_phase", "tombstone", "list_in_doubt"],
      }),
      // The coordinator rejects an undeclared `op`, so it is all or none. One without locks then locks the whole service.
      ...(operations.some(([, op]) => op.locks) && {
        operations: Object.fromEntries(operations.map(([name, op]) => [name, declare(op)])),
      }),
    };
  }
}

export function checkName(what: string, name: string): void {
  if (!/^[a-z0-9][a-z0-9._-]{0,62}$/.test(name)) {
    throw new UsageError(`${JSON.stringify(name)} cannot name ${what}: use 1 to 63 lowercase letters, digits, ".", "_" and "-"`);
  }
}

const isSchema = (schema: Schema<unknown> | undefined): boolean => typeof schema?.["~standard"]?.validate === "function";

/**
 * The action's schema judges an undo's fields, except for the tokens that its do has `dropped`.
 * The undo's own schema may be narrower, so it only has to decode the payload.
 */
export async function decodeUndo(
  { contract, undoContract }: Contracts,
  payload: unknown,
  dropped: readonly string[],
): Promise<Decoded> {
  if (!undoContract) return contract.judge(payload, dropped);
  const decoded = await undoContract.decode(payload);
  return decoded.misfit ? decoded : { ...decoded, misfit: await contract.findUnknown(payload, dropped) };
}
