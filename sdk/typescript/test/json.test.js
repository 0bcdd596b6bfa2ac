import assert from "node:assert/strict";
import { test } from "node:test";
import { copyOperation, withEncodedPayload } from "../dist/copies.js";
import { members, parse, split, stringify } from "../dist/json.js";
import { findRounded } from "../dist/rounding.js";

test("only integers that a number would round become bigints", () => {
  const text =
    ' { "a" : [9007199254740991, -9007199254740993, 1234567890123456.5, 1e3], "b": ":12345678901234567890", "c": {} } ';
  assert.deepEqual(parse(text), {
    a: [9007199254740991, -9007199254740993n, 1234567890123456.5, 1000],
    b: ":12345678901234567890",
    c: {},
  });
  assert.equal(parse("9007199254740993"), 9007199254740993n);
  assert.throws(() => parse("[9007199254740993,]"), SyntaxError);
});

test("a number counts as rounded only if its value changes", () => {
  const kept = [
    "0",
    "-0.0",
    "0.1",
    "19.99",
    "0.30000000000000004",
    "1.100000000000000000",
    "0.000000000000000000",
    "0e999",
    "1e23",
  ];
  kept.push(
    "1E+100",
    "1.2345678901234568e-05",
    "0.000000000000000001",
    "100000000000000000000000.0",
    "5e-324",
    "9007199254740993",
  );
  const changed = [
    "1.234567890123456789",
    "-0.10000000000000001",
    "9007199254740993.0",
    "9007199254740993e0",
    "900719925474099.3e1",
  ];
  changed.push("99999999.99999999999", "1e400", "-1E-400", "1.2345e-323", "4.3333333333333333");
  for (const number of [...kept, ...changed]) {
    const paths = (...keys) => (changed.includes(number) ? [keys] : []);
    assert.deepEqual(findRounded(number), paths(), number);
    assert.deepEqual(findRounded(`{"a":[1,${number}]}`), paths("a", 1), number);
    assert.deepEqual(findRounded(`{"a":\n${number} ,"b":null}`), paths("a"), number);
    assert.deepEqual(findRounded(`{"${number}":"${number}","b":":${number},"}`), [], number);
  }
});

test("a member named __proto__ stays a member", () => {
  assert.deepEqual(Object.keys(parse('{"__proto__":{"n":9007199254740993}}')), ["__proto__"]);
});

test("values keep their source text", () => {
  assert.deepEqual(split('[ 1.50 ,"\\\\","\\",]",{"a":[1,2]},[]]'), ["1.50", '"\\\\"', '"\\",]"', '{"a":[1,2]}', "[]"]);
  assert.deepEqual(
    [...members('{"\\u0061":-0.0,"":{ }}')],
    [
      ["a", "-0.0"],
      ["", "{ }"],
    ],
  );
  assert.deepEqual(split("[ ]"), []);
});

test("stringify loses nothing silently", () => {
  assert.equal(stringify({ n: [-(2n ** 64n)], s: "1" }), '{"n":[-18446744073709551616],"s":"1"}');
  for (const amount of [NaN, Infinity, new Map(), new Set(), Promise.resolve()])
    assert.throws(() => stringify({ amount }), /"amount" is .* JSON cannot represent/);
});

test("an operation's copy is encoded again only after its payload was read or replaced", (t) => {
  const submitted = (change) => {
    const payload = { amount: 2n ** 64n, note: "$&" };
    const copy = copyOperation({ service: "bank", payload });
    payload.note = "reused";
    change(copy);
    return stringify(withEncodedPayload(copy));
  };
  const { mock } = t.mock.method(JSON, "parse");
  assert.equal(
    submitted((copy) => (copy.service = "till")),
    '{"service":"till","payload":{"amount":18446744073709551616,"note":"$&"}}',
  );
  assert.doesNotMatch(mock.calls.map((call) => call.arguments[0]).join(), /amount/);
  assert.equal(
    submitted((copy) => (copy.payload.amount += 1n)),
    '{"service":"bank","payload":{"amount":18446744073709551617,"note":"$&"}}',
  );
  assert.equal(
    submitted((copy) => (copy.payload = 1)),
    '{"service":"bank","payload":1}',
  );
  assert.equal(
    submitted((copy) => delete copy.payload),
    '{"service":"bank"}',
  );
});

test("a large integer is not rounded if the runtime hides its source text", (t) => {
  const original = JSON.parse;
  t.mock.method(JSON, "parse", (text, revive) => original(text, (name, value) => revive(name, value)));
  assert.throws(() => parse("9007199254740993"), /needs Node 26/);
});
