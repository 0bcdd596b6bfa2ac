// JSON with exact integers, and access to the source text of arrays and objects.
import { randomUUID } from "node:crypto";

const LONG_NUMBER = /(?:^|[\s:,[])-?\d{16}/;
/** Rules out most texts four times as fast as `LONG_NUMBER`, because V8 can skip ahead if a pattern has no quantifier. */
const SIXTEEN_DIGITS = new RegExp(String.raw`\d`.repeat(16));
/** Stands in for text that `JSON.stringify` cannot write, and is followed by that text's number. */
const TAG = randomUUID();
const TAGGED = new RegExp(`"${TAG}(\\d+)"`, "g");

type JsonValue = string | number | boolean | null | readonly JsonValue[] | { readonly [name: string]: JsonValue | undefined };
type Unwritten = void | symbol | ((...args: never[]) => unknown);
type Member<T> = unknown extends T ? T : T extends Unwritten ? undefined : AsJson<T>;

/** What a value of type `T` is after a round trip through JSON. For example, a `Date` is a string, and a small `bigint` a number. */
export type AsJson<T> = unknown extends T
  ? T
  : T extends JsonValue
    ? T
    : T extends { toJSON(...args: never[]): infer Written }
      ? AsJson<Written>
      : T extends bigint
        ? number | bigint
        : T extends Unwritten
          ? null
          : T extends readonly unknown[]
            ? { [Index in keyof T]: AsJson<T[Index]> }
            : { [Name in keyof T]: Member<T[Name]> };

/** Like `JSON.parse`, but returns a `bigint` for an integer that a `number` would round. */
export function parse(text: string): unknown {
  return SIXTEEN_DIGITS.test(text) && LONG_NUMBER.test(text) ? JSON.parse(text, reviveExactly) : JSON.parse(text);
}

function reviveExactly(_name: string, value: unknown, context?: { source: string }): unknown {
  if (typeof value !== "number" || Number.isSafeInteger(value)) return value;
  // npm only warns about an old Node, whose parser would round the number.
  if (!context) throw new TypeError("reading a large JSON number needs Node 26 or later");
  return /^-?\d+$/.test(context.source) ? BigInt(context.source) : value;
}

/** JSON that `stringify` includes as it is. */
export class Encoded {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

/** Like `JSON.stringify`, but writes a `bigint` as a number, and rejects values that would silently become `null` or `{}`. */
export function stringify(value: unknown): string {
  const verbatim: string[] = [];
  const tag = (json: string): string => TAG + (verbatim.push(json) - 1);
  const text = JSON.stringify(value, (name, member: unknown) => {
    if (typeof member === "bigint") return tag(String(member));
    if (member instanceof Encoded) return tag(member.text);
    if (
      (typeof member === "number" && !Number.isFinite(member)) ||
      member instanceof Map ||
      member instanceof Set ||
      member instanceof Promise
    ) {
      throw new TypeError(`${name ? `"${name}"` : "the value"} is ${String(member)}, which JSON cannot represent`);
    }
    return member;
  }) as string | undefined;
  return verbatim.length > 0 && text ? text.replace(TAGGED, (_, number: string) => verbatim[Number(number)]!) : (text ?? "null");
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Returns the source text of each member of a valid JSON object. */
export function members(text: string): Map<string, string> {
  const parts = split(text);
  const found = new Map<string, string>();
  for (let i = 0; i < parts.length; i += 2) found.set(JSON.parse(parts[i]!) as string, parts[i + 1]!);
  return found;
}

/** Returns the source text of the elements of a valid JSON array, or of the names and values of an object. */
export function split(text: string): string[] {
  const parts: string[] = [];
  for (let i = 0, start = 0, depth = 0; i < text.length; i++) {
    const c = text[i];
    if (c === '"') {
      for (i++; i < text.length && text[i] !== '"'; i++) if (text[i] === "\\") i++;
    } else if (c === "{" || c === "[") {
      if (depth++ === 0) start = i + 1;
    } else if (c === "}" || c === "]" ? --depth === 0 : depth === 1 && (c === "," || c === ":")) {
      const part = text.slice(start, i).trim();
      if (part) parts.push(part);
      start = i + 1;
    }
  }
  return parts;
}
