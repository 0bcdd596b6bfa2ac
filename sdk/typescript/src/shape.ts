// Finds the fields of a payload that its validator drops.
//
// A validator's output alone cannot show them, because a transform may rename or merge fields. So a `Shape` is compiled once
// from the validator's JSON Schema, and the payload is walked along it. The output settles only what that schema leaves open.
// If it is in doubt whether a field is dropped, it is not.
import { isObject } from "./json.js";

type JsonSchema = Record<string, unknown>;

/** A keyword of our own. It marks a schema whose output may not have its input's structure, as after a transform. */
const RESHAPES = "x-assent-reshapes";

/** Zod's types that accept no JSON object or array. Its JSON Schema may give them no `type`, as if they accepted anything. */
const ZOD_SCALARS = new Set(["undefined", "void", "never", "literal", "nan", "bigint", "symbol", "date", "map", "set"]);

/** The part of Standard JSON Schema that the SDK uses. */
interface Converter {
  vendor?: string;
  jsonSchema?: { input(options: { target: string; libraryOptions?: object }): JsonSchema };
}

/** What a value may contain, according to all the alternatives of its schema. `null` stands for a value that is not examined. */
interface Level {
  /** The named fields. It is undefined if the value cannot be an object. */
  fields?: Map<string, Level | null>;
  /** The named fields that some alternative of a union would drop. */
  contested?: Set<string>;
  /** What other fields contain. It is undefined if the schema allows for none. */
  rest?: Level | null;
  /** The field whose value selects among the alternatives. */
  tag?: { name: string; levels: Map<unknown, Level | null> };
  /** The elements of an array. The last one repeats. */
  items?: (Level | null)[];
  /** Whether some alternative's output may not have the value's structure. */
  reshapes: boolean;
}

/** The result of a walk. */
export interface Findings {
  /** The paths of the fields that the validator drops, such as `lines[].note`. */
  unknown: Set<string>;
  /** Whether the schema names the fields of its top level, and no field of the payload is in doubt. */
  isChecked: boolean;
}

/** The part of zod's definition of a type that its `override` option documents. */
interface ZodType {
  _zod: { def: { type: string; in?: ZodType; checks?: { _zod: { def: { check: string } } }[] } };
}

export class Shape {
  readonly #root: Level | null;
  /** Whether an object that states no policy drops other fields. Valibot and ArkType describe one that keeps them alike. */
  readonly #alwaysDrops: boolean;
  readonly #forbidsOthers: boolean;

  /** Returns undefined if the validator has no JSON Schema. */
  static of(standard: object): Shape | undefined {
    try {
      return (standard as Converter).jsonSchema && new Shape(standard);
    } catch {
      return undefined; // the specification lets a converter throw for any type that it cannot express
    }
  }

  private constructor({ vendor = "", jsonSchema }: Converter) {
    this.#alwaysDrops = vendor === "zod";
    // A field that JSON Schema cannot express, such as a date, must not hide the fields beside it.
    const options: Record<string, object> = {
      zod: { unrepresentable: "any", override: describeZodType },
      valibot: { errorMode: "ignore" },
      arktype: { fallback: ({ base }: { base: unknown }) => base },
    };
    const document = jsonSchema!.input({ target: "draft-2020-12", libraryOptions: options[vendor] });
    this.#forbidsOthers = document.additionalProperties === false;
    this.#root = new Compiler(document).level([document]);
  }

  /** Whether the payload's top level has a field with this name. */
  names(name: string): boolean {
    return this.#root?.fields?.has(name) ?? false;
  }

  /** Whether the payload's top level has only named fields. */
  get #isClosed(): boolean {
    return this.#root !== null && this.#root.rest === undefined;
  }

  /** Whether the schema names the fields of the payload's top level, even if it accepts others too. */
  get hasFields(): boolean {
    return this.#isClosed || Boolean(this.#root?.fields?.size);
  }

  /** Whether the handler certainly cannot get an unnamed field at the payload's top level. */
  get dropsOrForbidsOthers(): boolean {
    return this.#isClosed && (this.#alwaysDrops || this.#forbidsOthers);
  }

  /** Walks a payload. `output` is the validator's, or undefined if it has rejected the payload. */
  examine(payload: unknown, output: unknown): Findings {
    const findings = { unknown: new Set<string>(), isChecked: this.hasFields };
    if (this.#root && !isPlain(this.#root, payload)) this.#walk(this.#root, payload, output, "", findings);
    return findings;
  }

  #walk(level: Level, value: unknown, output: unknown, path: string, findings: Findings): void {
    if (level.reshapes) output = undefined;
    if (Array.isArray(value)) {
      const { items } = level;
      if (!items) return;
      const inner = `${path}[]`;
      for (let i = 0; i < value.length; i++) {
        const item = itemAt(items, i);
        if (item) this.#walk(item, value[i], (output as unknown[] | undefined)?.[i], inner, findings);
      }
      return;
    }
    if (!isObject(value)) return;
    const { fields, contested, rest } = select(level, value);
    if (!fields) return;
    for (const name in value) {
      const field = fields.get(name);
      if (value[name] === null) continue;
      const inner = field === undefined ? rest : field;
      if (inner === undefined) {
        if (this.#alwaysDrops || lacksOnlyUnnamed(output, value, fields, name)) findings.unknown.add(join(path, name));
        else if (!isObject(output) || !Object.hasOwn(output, name)) findings.isChecked = false;
      } else if (this.#alwaysDrops && contested?.has(name) && isObject(output) && !Object.hasOwn(output, name)) {
        findings.unknown.add(join(path, name));
      } else if (inner) {
        const result = (output as JsonSchema | undefined)?.[name];
        this.#walk(inner, value[name], result, join(path, field ? name : "*"), findings);
      }
    }
  }

  /** Returns the path of a validator's issue. The keys of maps are data, so it has `*` for them. */
  pathOf(keys: readonly PropertyKey[]): string {
    let level: Level | null | undefined = this.#root;
    let path = "";
    for (const key of keys) {
      if (typeof key === "number") {
        path += "[]";
        level = level?.items && itemAt(level.items, key);
      } else if (level?.fields && (level.fields.has(String(key)) || level.rest === undefined)) {
        path = join(path, String(key));
        level = level.fields.get(String(key));
      } else {
        path = join(path, "*");
        level = level?.rest;
      }
    }
    return path;
  }
}

/** Corrects the JSON Schema of one of zod's types. */
function describeZodType({ zodSchema, jsonSchema }: { zodSchema: ZodType; jsonSchema: JsonSchema }): void {
  const { type, in: first, checks } = zodSchema["_zod"].def;
  if (ZOD_SCALARS.has(type)) jsonSchema.type ??= "null";
  const overwrites = checks?.some((check) => check["_zod"].def.check === "overwrite");
  if (type !== "pipe" && type !== "catch" && !overwrites) return;
  if (!isScalar(jsonSchema)) jsonSchema[RESHAPES] = true;
  // Zod describes `preprocess` by the schema that follows it, although its function may read any field.
  if (first?.["_zod"].def.type === "transform") for (const keyword of Object.keys(jsonSchema)) delete jsonSchema[keyword];
}

/** Returns whether a value has only fields that its schema is sure to keep. Most have, and this is ten times as fast as a walk. */
function isPlain(level: Level, value: unknown): boolean {
  if (typeof value !== "object" || value === null) return true;
  if (Array.isArray(value)) {
    const { items } = level;
    if (items === undefined) return true;
    for (let i = 0; i < value.length; i++) {
      const item = itemAt(items, i);
      if (item !== null && !isPlain(item, value[i])) return false;
    }
    return true;
  }
  const { fields, contested, rest } = level.tag === undefined ? level : select(level, value as JsonSchema);
  if (fields === undefined) return true;
  for (const name in value) {
    let inner = fields.get(name);
    if (inner === undefined) inner = rest;
    if (inner === undefined || contested?.has(name)) return false;
    if (inner !== null && !isPlain(inner, (value as JsonSchema)[name])) return false;
  }
  return true;
}

const itemAt = (items: (Level | null)[], index: number): Level | null => items[index < items.length ? index : items.length - 1]!;

/** Narrows a union to the alternatives that an object's tags select. */
function select(level: Level, value: Record<string, unknown>): Level {
  const selected = level.tag?.levels.get(value[level.tag.name]);
  return selected && selected !== level ? select(selected, value) : level;
}

const join = (path: string, name: string): string => (path ? `${path}.${name}` : name);

/** Returns whether `output` lacks the field `name`, but has the named fields, so that no transform seems to have replaced it. */
function lacksOnlyUnnamed(output: unknown, value: object, fields: Map<string, unknown>, name: string): boolean {
  if (!isObject(output) || Object.hasOwn(output, name)) return false;
  return Object.keys(value).every((other) => !fields.has(other) || other in output);
}

const mayBe = (schema: JsonSchema, type: string): boolean => [schema.type].flat().includes(type);

function isScalar(schema: JsonSchema): boolean {
  if (schema.type === undefined) return valuesOf(schema) !== undefined;
  return !mayBe(schema, "object") && !mayBe(schema, "array");
}

/** Returns the only values that a schema accepts, if it lists them. One with a default may replace any other value. */
function valuesOf(schema: unknown): unknown[] | undefined {
  if (!isObject(schema) || "default" in schema) return undefined;
  return "const" in schema ? [schema.const] : (schema.enum as unknown[] | undefined);
}

const propertiesOf = (schema: JsonSchema): JsonSchema => (isObject(schema.properties) ? schema.properties : {});

/** Returns the schema of an object's unnamed fields, or undefined if it allows for none. */
function restOf(schema: JsonSchema): unknown {
  if (schema.patternProperties || schema.unevaluatedProperties) return true;
  return (schema.additionalProperties ?? !schema.properties) || undefined;
}

/** Merges the alternatives of unions and the parts of intersections, so that a walk visits each value once. */
class Compiler {
  readonly #document: JsonSchema;
  readonly #numbers = new Map<JsonSchema, number>();
  /** By the numbers of their schemas. A recursive schema finds its own level here. */
  readonly #levels = new Map<string, Level>();

  constructor(document: JsonSchema) {
    this.#document = document;
  }

  level(schemas: unknown[]): Level | null {
    const all = new Set<JsonSchema>();
    if (!schemas.every((schema) => this.#expand(schema, all))) return null;
    const objects = [...all].filter((schema) => mayBe(schema, "object"));
    const arrays = [...all].filter((schema) => mayBe(schema, "array"));
    if (objects.length + arrays.length === 0) return null;
    const numbers = [...objects, ...arrays].map((schema) => this.#numberOf(schema));
    const reshapes = [...all].some((schema) => RESHAPES in schema);
    const key = [reshapes, ...numbers.toSorted((a, b) => a - b)].join();
    const known = this.#levels.get(key);
    if (known) return known;
    const level: Level = { fields: undefined, contested: undefined, rest: undefined, tag: undefined, items: undefined, reshapes };
    this.#levels.set(key, level);
    if (objects.length > 0) this.#addFields(level, objects);
    if (arrays.length > 0) level.items = this.#items(arrays);
    return level;
  }

  #numberOf(schema: JsonSchema): number {
    if (!this.#numbers.has(schema)) this.#numbers.set(schema, this.#numbers.size);
    return this.#numbers.get(schema)!;
  }

  /** Adds a schema and all that it refers to. It returns false if one of them accepts anything. */
  #expand(schema: unknown, all: Set<JsonSchema>): boolean {
    if (!isObject(schema)) return schema === false;
    if (all.has(schema)) return true;
    all.add(schema);
    const parts = [schema.anyOf ?? [], schema.oneOf ?? [], schema.allOf ?? []].flat();
    if (typeof schema.$ref === "string") parts.push(this.#resolve(schema.$ref));
    if (parts.length === 0) return schema.type !== undefined || isScalar(schema);
    return parts.every((part) => this.#expand(part, all));
  }

  #resolve(reference: string): object {
    const [base, ...steps] = reference.split("/");
    let target: unknown = base === "#" ? this.#document : undefined;
    for (const step of steps) target = isObject(target) ? target[step.replaceAll("~1", "/").replaceAll("~0", "~")] : undefined;
    return isObject(target) ? target : {};
  }

  #addFields(level: Level, objects: JsonSchema[]): void {
    const rests = objects.map(restOf).filter((rest) => rest !== undefined);
    if (rests.length > 0) level.rest = this.level(rests);
    level.fields = new Map();
    for (const name of new Set(objects.flatMap((schema) => Object.keys(propertiesOf(schema))))) {
      const each = objects.map((schema) =>
        Object.hasOwn(propertiesOf(schema), name) ? propertiesOf(schema)[name] : restOf(schema),
      );
      level.fields.set(name, this.level(each.filter((schema) => schema !== undefined)));
      if (each.includes(undefined)) (level.contested ??= new Set()).add(name);
      level.tag ??= this.#tag(name, objects, each.map(valuesOf));
    }
  }

  /** Returns a tag if the `values` that the `objects` accept for a field tell some of them apart. */
  #tag(name: string, objects: JsonSchema[], values: (unknown[] | undefined)[]): Level["tag"] {
    if (values.includes(undefined)) return undefined;
    const selections = values.flat().map((value) => [value, objects.filter((_, i) => values[i]!.includes(value))] as const);
    if (selections.every(([, selected]) => selected.length === objects.length)) return undefined;
    return { name, levels: new Map(selections.map(([value, selected]) => [value, this.level(selected)])) };
  }

  #items(arrays: JsonSchema[]): (Level | null)[] {
    const prefixes = arrays.map((schema) => (schema.prefixItems as unknown[] | undefined) ?? []);
    return Array.from({ length: Math.max(...prefixes.map((prefix) => prefix.length)) + 1 }, (_, position) =>
      this.level(arrays.map((schema, i) => prefixes[i]![position] ?? schema.items ?? true)),
    );
  }
}
