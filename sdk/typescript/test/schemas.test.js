// Which fields of a payload each kind of schema would drop. The conformance suite covers what a participant then does.
import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import * as mini from "zod/mini";
import { Contract, tokensOf } from "../dist/contract.js";
import { decodeUndo } from "../dist/handlers.js";

const a = z.object({ a: z.int() });
const b = z.object({ b: z.int() });
const card = z.object({ kind: z.literal("card"), a: z.int() });
const gift = z.object({ kind: z.enum(["gift", "voucher"]), a: z.int(), b: z.int() });
const tree = z.lazy(() => z.object({ children: z.array(tree) }));
const ambiguous = z.lazy(() => z.union([z.object({ next: ambiguous.optional() }), b.extend({ next: ambiguous.optional() })]));
const either = z.union([a, a.extend(b.shape)]);
const wider = z.union([a.extend(b.shape), a]);
const shared = wider.meta({ id: "shared" });
const empty = () => ({ u: {} });
const nest = (depth, value) => (depth === 0 ? value : { next: nest(depth - 1, value) });
const sum = (value) => ({ sum: Object.values(value).reduce((total, n) => total + n) });
const rename = ({ old, ...rest }) => ({ a: old, ...rest });

/** Valibot and ArkType give an object the same JSON Schema whether it keeps or drops other fields. */
const foreign = (decode) => ({
  "~standard": {
    vendor: "other",
    validate: (value) => ({ value: decode(value) }),
    jsonSchema: { input: () => ({ type: "object", properties: { a: { type: "integer" } } }) },
  },
});

/** A schema, a payload that it decodes, and the unknown fields. */
const CASES = {
  "an object": [a, { a: 1, x: 1, y: null }, ["x"]],
  "names of Object's members": [a, JSON.parse('{"a":1,"__proto__":1,"toString":1}'), ["__proto__", "toString"]],
  "nested lists": [z.object({ l: z.array(z.array(a)) }), { l: [[{ a: 1, x: 1 }], [{ a: 1, x: 2 }]] }, ["l[][].x"]],
  "a loose object": [z.looseObject({ n: a }), { n: { a: 1, x: 1 }, y: { z: 1 } }, ["n.x"]],
  "a record": [z.record(z.string(), a), { key: { a: 1, x: 1 } }, ["*.x"]],
  "a catchall": [a.catchall(b), { a: 1, key: { b: 1, x: 1 } }, ["*.x"]],
  "a loose record": [z.looseRecord(z.string().regex(/^k/), a), { other: { x: 1 } }, []],
  "a tuple": [z.tuple([a], b), [{ a: 1, b: 1 }, { b: 1 }, { a: 1, b: 1 }], ["[].b", "[].a"]],
  "any JSON": [z.object({ j: z.json(), u: z.unknown() }), { j: { x: [{ y: 1 }] }, u: { x: 1 } }, []],
  wrappers: [z.object({ n: a.nullable().default(null).readonly() }).refine(Boolean), { n: { a: 1, x: 1 } }, ["n.x"]],
  "a schema with an id": [z.object({ n: a.meta({ id: "a/b" }) }), { n: { a: 1, x: 1 } }, ["n.x"]],
  "bigints and dates": [z.object({ n: z.bigint(), d: z.coerce.date() }), { n: 2n ** 60n, d: "2026-01-01", x: 1 }, ["x"]],
  recursion: [tree, { children: [{ children: [], x: 1 }] }, ["children[].x"]],
  "a union's second option": [z.union([a, b]), { b: 1 }, []],
  "a union whose first option wins": [z.union([a, a.extend(b.shape)]), { a: 1, b: 1 }, ["b"]],
  "a union whose wider option wins": [z.union([a.extend(b.shape), a]), { a: 1, b: 1 }, []],
  "a union with an open option": [z.union([z.looseObject(b.shape), a]), { b: 1, x: 1 }, []],
  "a union that is overwritten": [wider.overwrite((value) => ({ a: value.a + value.b })), { a: 1, b: 1 }, []],
  "a union with a transform": [z.union([a.extend(b.shape).transform(sum), a]), { a: 1, b: 1, x: 1 }, ["x"]],
  "a union beside a transform": [
    z.object({ u: either, l: z.array(z.int()).transform((list) => list.toSorted()) }),
    { u: { a: 1, b: 1 }, l: [] },
    ["u.b"],
  ],
  "a union below a transform": [z.object({ u: wider }).transform(empty).optional(), { u: { a: 1, b: 1 } }, []],
  "a union below a transform in an intersection": [
    z.object({ u: wider }).transform(empty).and(b),
    { u: { a: 1, b: 1 }, b: 1 },
    [],
  ],
  "a union below a transform in a variant": [
    z.discriminatedUnion("kind", [card.extend({ u: wider }), gift]).transform(empty),
    { kind: "card", a: 1, u: { a: 1, b: 1 } },
    [],
  ],
  "a union in a rearranged list": [z.array(wider).transform((list) => list.toReversed()), [{ a: 1, b: 1 }, { a: 1 }], []],
  "a shared union with and without a transform": [
    z.object({ plain: shared, summed: shared.transform(sum) }),
    { plain: { a: 1, b: "text" }, summed: { a: 1, b: 1 } },
    ["plain.b"],
  ],
  "a union with undefined": [z.object({ n: a.or(z.undefined()) }), { n: { a: 1, x: 1 } }, ["n.x"]],
  "a union with other values that JSON lacks": [
    z.union([z.date().optional(), z.bigint(), z.void(), z.nan(), z.never(), z.literal(undefined), a]),
    { a: 1, x: 1 },
    ["x"],
  ],
  "a union with a custom type": [z.union([z.custom(Boolean), a]), { a: 1, x: 1 }, []],
  "a deep recursive union": [ambiguous, nest(100, {}), []],
  "a field of another variant": [z.discriminatedUnion("kind", [card, gift]).transform(sum), { kind: "card", a: 1, b: 1 }, ["b"]],
  "a field of its own variant": [z.discriminatedUnion("kind", [card, gift]), { kind: "voucher", a: 1, b: 1 }, []],
  "an intersection": [z.object({ n: a }).and(z.object({ n: b })), { n: { a: 1, b: 1, x: 1 } }, ["n.x"]],
  "an intersection with a transform": [a.transform(sum).and(b), { a: 1, b: 1 }, []],
  "an intersection with a record": [a.and(z.record(z.string(), z.int())), { a: 1, x: 1 }, []],
  "a transform": [a.extend(b.shape).transform(sum), { a: 1, b: 1, x: 1 }, ["x"]],
  "a pipe": [a.extend(b.shape).pipe(a), { a: 1, b: 1 }, []],
  preprocess: [z.preprocess(rename, a), { old: 1 }, []],
  "preprocess before a transform": [z.preprocess(rename, a).transform(sum).optional(), { old: 1 }, []],
  "preprocess beside its own schema": [
    z.object({ p: z.preprocess(rename, a), n: a }),
    { p: { old: 1 }, n: { a: 1, x: 1 } },
    ["n.x"],
  ],
  "preprocess of a recursive schema": [z.preprocess(({ old }) => old, tree), { old: { children: [] } }, []],
  "preprocess in an intersection": [z.preprocess(rename, a).and(b), { old: 1, b: 1 }, []],
  "another library's object that drops": [foreign((value) => ({ a: value.a })), { a: 1, x: 1 }, ["x"]],
  "another library's object that keeps": [foreign((value) => value), { a: 1, x: 1 }, []],
  "another library's transform": [foreign(sum), { a: 1, x: 1 }, []],
  "a schema without JSON Schema": [mini.object({ a: mini.int() }), { a: 1, x: 1 }, []],
};

for (const [name, [schema, payload, unknown]] of Object.entries(CASES)) {
  test(`unknown fields with ${name}`, async () => {
    const decoded = await new Contract("bill", schema).judge(payload);
    decoded.input();
    assert.deepEqual(decoded.misfit?.unknown ?? [], unknown);
  });
}

test("a field that only the locks use is known", async () => {
  const { misfit } = await new Contract("bill", a, ["tenant"]).judge({ a: 1, tenant: "north", x: 1 });
  assert.deepEqual(misfit.unknown, ["x"]);
});

test("fields count as checked if the schema names fields, and none is in doubt", async () => {
  const isChecked = async (schema, payload) => Boolean((await new Contract("bill", schema).judge(payload)).isChecked);
  const keeping = foreign((value) => value);
  for (const schema of [a, z.strictObject(a.shape), a.loose(), keeping])
    assert.equal(await isChecked(schema, { a: 1, x: 1 }), true);
  for (const schema of [z.any(), z.record(z.string(), z.int()), foreign(sum), z.preprocess((value) => value, a), mini.object({})])
    assert.equal(await isChecked(schema, { a: 1, x: 1 }), false);
});

test("an undo needs no field that its action has dropped", async () => {
  const contract = new Contract("bill", z.object({ n: a, l: z.array(a), list: a }));
  const payload = { n: { a: 1, x: 1 }, l: [{ a: 1, x: 1 }], list: { a: 1, x: 1 }, é: 1 };
  for (const undoContract of [undefined, new Contract("the undo of bill", z.any())]) {
    const unknown = async (...dropped) => (await decodeUndo({ contract, undoContract }, payload, dropped)).misfit?.unknown;
    assert.deepEqual(await unknown("n.x", "l[].x", "%C3%A9"), ["list.x"]);
    assert.equal(await unknown("n.x", "l[].x", "list.x", "%C3%A9"), undefined);
  }
});

test("op reaches only the schemas that name it, or that can keep it", async () => {
  const payload = { op: "bill", a: 1 };
  async function inputWith(schema) {
    const decoded = await new Contract("bill", schema).judgeOperation(payload);
    assert.equal(decoded.misfit, undefined);
    return decoded.input();
  }
  for (const schema of [a, z.strictObject(a.shape), z.record(z.string(), z.int()), mini.strictObject({ a: mini.int() })])
    assert.deepEqual(await inputWith(schema), { a: 1 });
  for (const schema of [z.strictObject({ op: z.literal("bill"), a: z.int() }), a.loose(), z.any(), foreign((value) => value)])
    assert.deepEqual(await inputWith(schema), payload);
});

test("unknown fields are found in a payload that the schema rejects", async () => {
  for (const schema of [a.extend(b.shape), z.strictObject(a.shape)])
    assert.deepEqual((await new Contract("bill", schema).findUnknown({ a: 1, x: 1 })).unknown, ["x"]);
});

test("the text for operators quotes neither values nor the keys of maps", async () => {
  const price = z.object({ cents: z.int({ error: ({ input }) => `${input} is no number` }) });
  const { misfit } = await new Contract("bill", z.object({ prices: z.record(z.string(), z.array(price)) })).judge({
    prices: { secret: [{ cents: "secret" }] },
  });
  assert.match(misfit.summary, /bill cannot decode 'prices\.\*\[\]\.cents'/);
  assert.doesNotMatch(misfit.summary, /secret/);
  assert.match(misfit.message, /secret is no number/);
});

test("tokens fit into a header", () => {
  assert.deepEqual(tokensOf(["a[].*-_", "é, %😀", "x".repeat(121), "x".repeat(122)]), [
    "a[].*-_",
    "%C3%A9%2C%20%25%F0%9F%98%80",
    "x".repeat(120),
  ]);
});
