// A batch on Prisma's global client moves its queries to a new transaction, even those of another transaction's handle.
// Prisma's recipe for row-level security puts every query into such a batch. Only an undocumented argument of a query
// extension reveals that, so the SDK adds an extension after the application's.
import { UsageError } from "./errors.js";
import { isObject } from "./json.js";

interface Intercepted {
  args: unknown;
  query(args: unknown): PromiseLike<unknown>;
  __internalParams?: { transaction?: { kind: string } };
}

export const FOREIGN_BATCH =
  "prisma.$transaction([…]) commits by itself, so it cannot include a query of db: use db.$transaction, " +
  "or give Assent a client without the extension that calls it";

const MODEL_WRITES = [
  "create",
  "createMany",
  "createManyAndReturn",
  "update",
  "updateMany",
  "updateManyAndReturn",
  "upsert",
  "delete",
  "deleteMany",
];
const RAW_QUERIES = ["$executeRaw", "$executeRawUnsafe", "$queryRaw", "$queryRawUnsafe"];

/** Awaiting the query here would move it back, but the rest of the batch would still commit by itself. */
async function rejectBatch({ args, query, __internalParams: request }: Intercepted): Promise<unknown> {
  if (request?.transaction?.kind === "batch") throw new UsageError(FOREIGN_BATCH);
  return await query(args);
}

const rejectBatchIn = (operations: string[]): object => Object.fromEntries(operations.map((name) => [name, rejectBatch]));

/** The extension for branches. */
export const rejectBatches = { name: "assent", query: { $allOperations: rejectBatch } };

/** A member of the handles that have the following extension. A wrapper's `$transaction` may use a client without it. */
const EXTENDED = "$assentRejectsBatches";

/** The extension for local commits. A read in a batch stores nothing, so it runs as in a plain transaction. */
const rejectBatchedWrites = {
  name: "assent",
  client: { [EXTENDED]: true },
  query: { $allModels: rejectBatchIn(MODEL_WRITES), ...rejectBatchIn(RAW_QUERIES) },
};

interface Transactor<Db, Options> {
  $extends?(extension: object): object | undefined;
  $transaction(work: (tx: Db) => Promise<void>, options?: Options): Promise<unknown>;
}

/** Calls `$transaction` with a handle whose writes cannot leave the transaction in a batch. */
export function transactWithoutBatches<Db extends object, Options>(
  prisma: Transactor<Db, Options>,
  work: (tx: Db) => Promise<void>,
  options: Options | undefined,
): Promise<unknown> {
  // `prisma` may be a wrapper that picks a tenant's client for each call, or has a `$transaction` of its own.
  const extended = prisma.$extends?.(rejectBatchedWrites);
  if (!extended) return prisma.$transaction(work, options); // a test's stub
  const start = (tx: Db): Promise<void> => work(EXTENDED in tx ? watch(tx) : tx);
  return prisma.$transaction.call(extended, start, options);
}

/**
 * Wraps a handle, or one of its models. Its `$parent` skips the SDK's extension, because an extension that overrides a method
 * and calls its parent's would otherwise run twice.
 */
function watch<Source extends object>(source: Source): Source {
  return new Proxy(source, {
    get(_source, name, handle: unknown) {
      const member: unknown = Reflect.get(source, name);
      if (typeof name !== "string" || name.startsWith("_")) return member;
      if (name === "$parent" && isObject(member)) return member.$parent;
      if (name === "$transaction" && typeof member === "function")
        return (work: unknown, ...options: unknown[]): unknown =>
          member.call(source, typeof work === "function" ? (inner: object) => work(watch(inner)) : work, ...options);
      if (typeof member === "function" && (MODEL_WRITES.includes(name) || RAW_QUERIES.includes(name)))
        return (...args: unknown[]): unknown => keepOutOfBatches(Reflect.apply(member, handle, args));
      return isObject(member) && "findMany" in member ? watch(member) : member;
    },
  });
}

/** The extension does not see a batch in which the application itself puts a query. */
function keepOutOfBatches(query: unknown): unknown {
  if (isObject(query) && typeof query.requestTransaction === "function") {
    query.requestTransaction = () => {
      throw new UsageError(FOREIGN_BATCH);
    };
  }
  return query;
}
