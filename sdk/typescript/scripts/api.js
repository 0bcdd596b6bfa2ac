// Usage: api.js OLD NEW, with the directories of two compiled packages.
// Prints each change of the declarations that could break a program written against OLD.
//
// The compiler's assignability is not enough on its own: it accepts a removed option and a narrowed parameter of a
// method, and rejects every class that has private fields. So this walks the package's own types member by member,
// and leaves all other types to the compiler.
import { existsSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import { API, ModifierFlags, ModuleKind, ScriptTarget, SymbolFlags } from "typescript/sync";

// The direction of a value: OUT from the SDK to the program, or IN. Parameters reverse it.
const OUT = 1;
const IN = -1;

// Programs pass these types from one function of the SDK to another, and neither use nor implement their members.
const OPAQUE = new Set(["Database"]);

function entryPoints(directory) {
  const { exports } = JSON.parse(readFileSync(resolve(directory, "package.json"), "utf8"));
  const entries = Object.entries(exports).map(([name, { types }]) => [name, resolve(directory, types)]);
  return new Map(entries.filter(([, file]) => existsSync(file)));
}

const [oldEntries, newEntries] = process.argv.slice(2).map(entryPoints);
if (oldEntries.size === 0) throw new Error(`${process.argv[2]} has no declarations`);
const api = new API();
const program = api.createProgram([...oldEntries.values(), ...newEntries.values()], {
  strict: true,
  target: ScriptTarget.ESNext,
  module: ModuleKind.NodeNext,
  types: ["node"],
});
const { checker } = program.getProject();

const isOwn = (type) => type.getSymbol()?.declarations.every(({ path }) => !/\/node_modules\/|^bundled:/.test(path)) ?? false;
const isNamed = (type) => type.isClassOrInterface() || type.isTypeReference();
const isForeign = (type) => isNamed(type) && !isOwn(type);
const hasMembers = (type) => type.isObjectType() || (type.isIntersectionType() && type.getTypes().every(hasMembers));
const alternatives = (type) => (type.isUnionType() ? type.getTypes() : [type]);
const generic = (type) => (type.isTypeReference() ? type.getTarget() : type);
const typeArguments = (type) => (type.isTypeReference() ? checker.getTypeArguments(type) : []);
const isOptional = (symbol) => (symbol.flags & SymbolFlags.Optional) !== 0;
const aliasText = (type) => type.getAliasSymbol()?.declarations[0].resolve().getText();
const changed = (old, now, path) => `${path}: changed from ${checker.typeToString(old)} to ${checker.typeToString(now)}`;

function members(type) {
  const isPublic = ({ name, valueDeclaration }) =>
    !name.includes("#") && !(valueDeclaration?.resolve().modifierFlags & ModifierFlags.NonPublicAccessibilityModifier);
  const named = (symbol) => [symbol.name.replace(/^__@(\w+)@\d+$/, "[$1]"), symbol];
  return new Map(type.getProperties().filter(isPublic).map(named));
}

// Returns the problems of the best of several attempts to match: none, or else the most specific.
function best(attempts, path, otherwise) {
  if (attempts.some((problems) => problems.length === 0)) return [];
  const specific = attempts.filter((problems) => !problems.some((problem) => problem.startsWith(`${path}: `)));
  return specific.toSorted((a, b) => a.length - b.length)[0] ?? otherwise;
}

const pairwise = (old, now, flow, path) => old.slice(0, now.length).flatMap((type, i) => compare(type, now[i], flow, path));

function compare(old, now, flow, path) {
  if (old.id === now.id || (old.isTypeParameter() && now.isTypeParameter())) return [];
  // The compiler cannot relate conditional types whose type parameters come from different packages.
  if (old.isConditionalType() && aliasText(old) && aliasText(old) === aliasText(now)) {
    return pairwise(old.getAliasTypeArguments(), now.getAliasTypeArguments(), flow, path);
  }
  const [source, target] = flow === IN ? [old, now] : [now, old];
  if (old.isUnionType() || now.isUnionType()) {
    const match = (from, to) => (flow === IN ? compare(from, to, flow, path) : compare(to, from, flow, path));
    const attempts = (from) => alternatives(target).map((to) => match(from, to));
    const unmatched = (from) => `${path}: ${flow === IN ? "no longer accepts" : "may now be"} ${checker.typeToString(from)}`;
    return alternatives(source).flatMap((from) => best(attempts(from), path, [unmatched(from)]));
  }
  if (old.isIntersectionType() && now.isIntersectionType() && old.getTypes().length === now.getTypes().length) {
    return pairwise(old.getTypes(), now.getTypes(), flow, path);
  }
  if (flow === OUT && now.isIntersectionType() && onlyAddsMembers(old, now, path)) return [];
  if (isNamed(old) && isNamed(now)) {
    const [from, to] = [source, target].map((type) => type.getSymbol()?.name);
    const same = generic(old).id === generic(now).id || (from === "Array" && to === "ReadonlyArray");
    if (same || (isOwn(old) && isOwn(now) && from === to)) {
      const problems = pairwise(typeArguments(old), typeArguments(now), flow, path);
      return same || OPAQUE.has(from) ? problems : [...problems, ...compareMembers(generic(old), generic(now), flow, from)];
    }
  }
  if (hasMembers(old) && hasMembers(now) && !(isForeign(old) && isForeign(now))) return compareMembers(old, now, flow, path);
  return checker.isTypeAssignableTo(source, target) ? [] : [changed(old, now, path)];
}

// A value that the SDK provides may gain members. But a part that repeats an old member can narrow what a program may write.
function onlyAddsMembers(old, intersection, path) {
  const parts = intersection.getTypes();
  const kept = parts.find((part) => compare(old, part, OUT, path).length === 0);
  const oldMembers = members(old);
  const isNew = (part) => part.isObjectType() && [...members(part).keys()].every((name) => !oldMembers.has(name));
  return kept !== undefined && parts.every((part) => part === kept || isNew(part));
}

const compared = new Map();

function compareMembers(old, now, flow, path) {
  const key = `${old.id} ${now.id} ${flow}`;
  if (compared.has(key)) return compared.get(key);
  compared.set(key, []); // ends the recursion of a type that refers to itself
  const [oldMembers, newMembers] = [members(old), members(now)];
  const problems = [];
  for (const [name, before] of oldMembers) {
    const [after, at] = [newMembers.get(name), `${path}.${name}`];
    if (!after) problems.push(`${at}: removed`);
    else if (checker.isReadonlySymbol(after) && !checker.isReadonlySymbol(before)) problems.push(`${at}: now read-only`);
    else problems.push(...compare(checker.getTypeOfSymbol(before), checker.getTypeOfSymbol(after), flow, at));
  }
  for (const [name, after] of flow === IN ? newMembers : []) {
    const before = oldMembers.get(name);
    if (!isOptional(after) && (!before || isOptional(before))) problems.push(`${path}.${name}: now required`);
  }
  const [oldIndex, newIndex] = [old.getStringIndexType(), now.getStringIndexType()];
  if (oldIndex) problems.push(...(newIndex ? compare(oldIndex, newIndex, flow, `${path}[]`) : [changed(old, now, path)]));
  for (const signatures of [(type) => type.getCallSignatures(), (type) => type.getConstructSignatures()]) {
    for (const before of signatures(old)) {
      const attempts = signatures(now).map((after) => compareSignatures(before, after, flow, path));
      problems.push(...best(attempts, path, attempts[0] ?? [`${path}: no longer callable`]));
    }
  }
  compared.set(key, problems);
  return problems;
}

function isRequired(parameter) {
  const { questionToken, dotDotDotToken } = parameter.valueDeclaration.resolve();
  return !questionToken && !dotDotDotToken;
}

function compareSignatures(old, now, flow, path) {
  const [before, after] = [old.getParameters(), now.getParameters()];
  const problems = compareTypeParameters(old.getTypeParameters(), now.getTypeParameters(), path);
  before.forEach(({ name }, i) => {
    const at = `${path}(${name})`;
    if (!after[i]) problems.push(`${at}: removed`);
    else problems.push(...compare(checker.getParameterType(old, i), checker.getParameterType(now, i), -flow, at));
  });
  after.forEach((parameter, i) => {
    const wasRequired = before[i] && isRequired(before[i]);
    if (flow === OUT && isRequired(parameter) && !wasRequired) problems.push(`${path}(${parameter.name}): now required`);
  });
  const isIgnored = (flow === OUT ? old : now).getReturnType().id === checker.getVoidType().id;
  return isIgnored ? problems : [...problems, ...compare(old.getReturnType(), now.getReturnType(), flow, `${path}()`)];
}

function compareTypeParameters(old, now, path) {
  const required = (parameters) => parameters.filter((parameter) => !parameter.getDefault()).length;
  if (now.length < old.length || (old.length > 0 && required(now) > required(old))) return [`${path}: type parameters changed`];
  const constraints = (parameters) => parameters.map((parameter) => parameter.getConstraint() ?? checker.getUnknownType());
  return pairwise(constraints(old), constraints(now), IN, `${path}<>`);
}

// The members of exported types are compared where functions use them, because that shows their direction.
function compareEntryPoint(entry) {
  if (!newEntries.has(entry)) return [`entry point ${entry}: removed`];
  const modules = [oldEntries, newEntries].map((entries) => checker.getSymbolOfSourceFile(entries.get(entry)));
  const [old, now] = modules.map((module) => new Set(checker.getExportsOfModule(module).map(({ name }) => name)));
  const path = entry.replace(/^\.\/?/, "") || "index";
  return [
    ...[...old].filter((name) => !now.has(name)).map((name) => `${path}.${name}: removed`),
    ...compareMembers(...modules.map((module) => checker.getTypeOfSymbol(module)), OUT, path),
  ];
}

for (const problem of new Set([...oldEntries.keys()].flatMap(compareEntryPoint))) console.log(problem);
api.close();
