// Tests scripts/api.js, which compares the package with its releases.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

const released = `
export interface Options { tries?: number; mode?: "a" | "b"; keys?: string[] }
export interface Result { id: string; state: "done" }
export type Alias = string;
export declare class Client<Db = never> {
  #private;
  constructor(options?: Options);
  run<T>(work: (db: Db, id: string) => T | PromiseLike<T>, options?: Options): Promise<T>;
  get(id: string | number): Promise<Result>;
  close(): void;
}
export declare function newId(): string;
export declare function collect(work: (list: string[]) => void): void;
export declare function send(list: string[]): void;
export type Stored<T> = T extends Date ? string : T;
export declare function store<T>(value: T): Stored<T>;
`;

function incompatibilities(t, edits, entry = ".") {
  const write = (name, declarations) => {
    const directory = mkdtempSync(join(tmpdir(), "assent-api-"));
    t.after(() => rmSync(directory, { recursive: true }));
    writeFileSync(join(directory, "package.json"), JSON.stringify({ type: "module", exports: { [name]: { types: "i.d.ts" } } }));
    writeFileSync(join(directory, "i.d.ts"), declarations);
    return directory;
  };
  let edited = released;
  for (const [from, to] of edits) {
    assert.ok(edited.includes(from), from);
    edited = edited.replace(from, to);
  }
  const output = execFileSync(process.execPath, ["scripts/api.js", write(".", released), write(entry, edited)], {
    cwd: new URL("..", import.meta.url),
    encoding: "utf8",
  });
  return output.split("\n").filter(Boolean).toSorted();
}

test("the API check accepts additions", (t) => {
  const edits = [
    ["tries?: number", "tries?: number; added?: boolean"],
    ['"a" | "b"', '"a" | "b" | "c"'],
    ["keys?: string[]", "keys?: readonly string[]"],
    ['state: "done"', 'state: "done"; added: number'],
    ["db: Db, id: string", "db: Db, id: string, attempt: number"],
    ["close(): void", "close(force?: boolean): boolean; added(): void"],
    ["(list: string[]) =>", "(list: string[] & { added(): void }) =>"],
  ];
  assert.deepEqual(incompatibilities(t, edits), []);
});

test("the API check reports each breaking change", (t) => {
  const edits = [
    ["tries?: number", "service: string"],
    ['"a" | "b"', '"a"'],
    ["id: string; state", "id?: string; state"],
    ["export type Alias", "export type Renamed"],
    ["db: Db, id: string", "db: Db"],
    ["id: string | number", "id: string"],
    ["close(): void", "private close"],
    ["newId()", "newId(prefix: string)"],
    ["Date ? string", "Date ? number"],
  ];
  assert.deepEqual(incompatibilities(t, edits), [
    "Client.close: removed",
    "Client.get(id): no longer accepts number",
    "Client.run(work)(id): removed",
    'Options.mode: no longer accepts "b"',
    "Options.service: now required",
    "Options.tries: removed",
    "Result.id: may now be undefined",
    "index.Alias: removed",
    "index.newId(prefix): now required",
    "index.store(): changed from Stored<T> to Stored<T>",
  ]);
});

test("the API check accepts an intersection only if the SDK provides it, and it just adds members", (t) => {
  for (const [from, to] of [
    ["(list: string[]) =>", "(list: string[] & { length: 1 }) =>"],
    ["(list: string[]) =>", "(list: readonly string[] & { added(): void }) =>"],
    ["send(list: string[])", "send(list: string[] & { added(): void })"],
  ]) {
    assert.notDeepEqual(incompatibilities(t, [[from, to]]), [], to);
  }
});

test("the API check reports a removed entry point", (t) => {
  assert.deepEqual(incompatibilities(t, [], "./other"), ["entry point .: removed"]);
});
