// A handler's schema is its contract. This file decodes a payload, and says why it does not fit. See shape.ts for how unknown
// fields are found, and protocol.ts for what the coordinator is told.
import { Refusal } from "./errors.js";
import { isObject } from "./json.js";
import { findRounded } from "./rounding.js";
import { Shape } from "./shape.js";

const MAX_NAMED_FIELDS = 5;
const MAX_TOKEN_CHARACTERS = 120;

/**
 * A validator that follows Standard Schema, such as one from Zod, Valibot or ArkType. The fields that it would drop are noticed
 * only if it also follows Standard JSON Schema.
 */
export interface Schema<Output> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
  };
}

type Validation<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | {
      readonly issues: readonly {
        readonly message: string;
        readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
      }[];
    };

type Outcome = Validation<unknown> | { thrown: unknown };
type Issues = NonNullable<Validation<unknown>["issues"]>;

/** A payload that its schema cannot decode, or that has fields which the schema would drop. */
export class Misfit extends Refusal {
  /** The paths of those fields. It is empty if the payload cannot be decoded. */
  readonly unknown: readonly string[];
  /** A text for operators. Unlike the message, which may be a validator's, it never quotes a value. */
  readonly summary: string;

  constructor(summary: string, { unknown = [], message = summary }: { unknown?: readonly string[]; message?: string } = {}) {
    super(message, unknown.length > 0 ? { code: "UNKNOWN_FIELD" } : {});
    this.unknown = unknown;
    this.summary = summary;
  }
}

/** A payload that has passed through its schema. */
export interface Decoded {
  /** Returns the handler's input. It throws if the schema has rejected the payload, or has itself thrown. */
  input(): unknown;
  misfit?: Misfit;
  /** Whether the schema names the fields of its top level, and has lost no field unnoticed. */
  isChecked?: boolean;
}

export const undecodable = (misfit: Misfit): Decoded => ({ ...failing(misfit), misfit });

function failing(error: unknown): Decoded {
  return {
    input() {
      throw error;
    },
  };
}

export class Contract {
  readonly #name: string;
  readonly #schema: Schema<unknown>;
  readonly #params: readonly string[];
  #compiled: { shape: Shape | undefined } | undefined;

  /** `name` is the handler's, as texts show it. Its `params` are known fields, even if only its locks use them. */
  constructor(name: string, schema: Schema<unknown>, params: readonly string[] = []) {
    this.#params = params;
    this.#name = name;
    this.#schema = schema;
  }

  /** It is compiled at its first use, because a lazy schema may refer to one that is defined after the handler. */
  get #shape(): Shape | undefined {
    return (this.#compiled ??= { shape: Shape.of(this.#schema["~standard"]) }).shape;
  }

  get findsUnknownFields(): boolean {
    return this.#shape !== undefined;
  }

  /** Decodes a payload, and looks for unknown fields, except for those with the `ignored` tokens. */
  async judge(payload: unknown, ignored?: readonly string[]): Promise<Decoded> {
    return this.#decoded(payload, await this.#validate(payload), ignored);
  }

  /** Like `judge`, but `op` only selects the operation, unless the schema names it. An open schema gets it if it can take it. */
  async judgeOperation(payload: unknown): Promise<Decoded> {
    const shape = this.#shape;
    if (!isObject(payload) || !Object.hasOwn(payload, "op") || shape?.names("op")) return this.judge(payload);
    const { op: _op, ...rest } = payload;
    if (shape?.dropsOrForbidsOthers) return this.judge(rest);
    const whole = await this.#validate(payload);
    if (!("issues" in whole && whole.issues)) return this.#decoded(rest, whole);
    const retried = await this.#validate(rest);
    const isWorse = "issues" in retried && retried.issues && retried.issues.length > whole.issues.length;
    return this.#decoded(rest, isWorse ? whole : retried);
  }

  /** Decodes a payload, whatever other fields it has. */
  async decode(payload: unknown): Promise<Decoded> {
    const result = await this.#validate(payload);
    if ("thrown" in result) return failing(result.thrown);
    return result.issues ? undecodable(this.#rejection(result.issues)) : { input: () => result.value };
  }

  /** Looks for unknown fields, even in a payload that the schema rejects. */
  async findUnknown(payload: unknown, ignored?: readonly string[]): Promise<Misfit | undefined> {
    const result = await this.#validate(payload);
    return this.#ignorance(this.#shape?.examine(payload, "value" in result ? result.value : undefined).unknown, ignored);
  }

  /** Returns the paths of the numbers that parsing has rounded in a payload with this source text. */
  roundedIn(text: string): string[] {
    const found = findRounded(text);
    return found.length === 0 ? [] : [...new Set(found.map((keys) => this.#pathOf(keys) || "*"))];
  }

  /**
   * Makes a payload's `input` refuse if a number in its source text was rounded. That is no misfit, because a decline would
   * only lead to an older SDK, which rounds.
   */
  exactly(decoded: Decoded, text: string): Decoded {
    const paths = this.roundedIn(text);
    if (paths.length === 0) return decoded;
    const remedy = "send a string, and accept it in the schema";
    const refusal = new Refusal(`invalid payload: ${this.#name} would round the number in ${quote(paths)}: ${remedy}`, {
      code: "INEXACT_NUMBER",
    });
    return { ...decoded, ...failing(refusal) };
  }

  /** An error waits for `input`, because a duplicate call needs no payload. */
  #validate(payload: unknown): Outcome | Promise<Outcome> {
    try {
      const result = this.#schema["~standard"].validate(payload);
      return "then" in result ? Promise.resolve(result).catch((thrown: unknown) => ({ thrown })) : result;
    } catch (thrown) {
      return { thrown };
    }
  }

  #decoded(payload: unknown, result: Outcome, ignored?: readonly string[]): Decoded {
    if ("thrown" in result) return { ...failing(result.thrown), isChecked: this.#shape?.hasFields };
    if (result.issues) return { ...undecodable(this.#rejection(result.issues)), isChecked: this.#shape?.hasFields };
    const findings = this.#shape?.examine(payload, result.value);
    return { input: () => result.value, misfit: this.#ignorance(findings?.unknown, ignored), isChecked: findings?.isChecked };
  }

  #ignorance(paths: Set<string> | undefined, ignored?: readonly string[]): Misfit | undefined {
    if (!paths?.size) return undefined;
    const unknown = [...paths].filter((path) => !this.#params.includes(path) && !ignored?.includes(tokenOf(path)));
    if (unknown.length === 0) return undefined;
    const remedy = "deploy a version that does, or open its schema, as with z.looseObject";
    return new Misfit(`invalid payload: ${this.#name} does not know ${quote(unknown)}: ${remedy}`, { unknown });
  }

  /** Without a shape, a deeper key may be that of a map, and so be data. */
  #pathOf(keys: readonly PropertyKey[]): string {
    return this.#shape?.pathOf(keys) ?? String(keys[0] ?? "");
  }

  #rejection(issues: Issues): Misfit {
    const problems = issues.slice(0, MAX_NAMED_FIELDS).map(({ path = [], message }) => ({
      keys: Array.from(path, (segment) => (typeof segment === "object" ? segment.key : segment)),
      message,
    }));
    const details = problems.map(({ keys, message }) =>
      keys.length > 0 ? `${keys.map(String).join(".")}: ${message}` : message,
    );
    const paths = new Set(problems.map(({ keys }) => this.#pathOf(keys)).filter(Boolean));
    const summary = `invalid payload: ${this.#name} cannot decode ${quote([...paths]) || "it"}: deploy a version whose schema accepts it`;
    return new Misfit(summary, { message: `invalid payload: ${details.join("; ")}` });
  }
}

function quote(paths: readonly string[]): string {
  const names = paths.slice(0, MAX_NAMED_FIELDS).map((path) => `'${path.slice(0, MAX_TOKEN_CHARACTERS).toWellFormed()}'`);
  return names.join(", ");
}

export const tokensOf = (paths: readonly string[]): string[] => [...new Set(paths.map(tokenOf))];

/** Returns a field's path in the form that headers and `unknown_fields` have. */
function tokenOf(path: string): string {
  const escape = (text: string): string => Buffer.from(text).toString("hex").toUpperCase().replaceAll(/../g, "%$&");
  return path.replaceAll(/[^\w.[\]*-]+/gu, escape).slice(0, MAX_TOKEN_CHARACTERS);
}
