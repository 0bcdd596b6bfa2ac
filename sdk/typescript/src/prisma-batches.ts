// A batch on Prisma's global client moves its queries to a new transaction, even those of another transaction's handle.
// Prisma's recipe for row-level security puts every query into such a batch. A query extension could see that, but
// Prisma gives it a copy of the arguments without their prototypes, and so without `toJSON`. Therefore the SDK derives a
// client of its own from the application's, and overrides the private method that follows all query extensions.
import { UsageError } from "./errors.js";
import { isObject } from "./json.js";

interface Request {
  action: string;
  clientMethod: string;
  transaction?: { kind: string };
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

/** A member of derived clients and their handles. A wrapper's `$transaction` may use another client. */
const EXTENDED = "$assentRejectsBatches";
const EXECUTE = "_executeRequest";

/** Derives a client that rejects the requests in a batch for which `isRejected` holds. A test's stub returns no client. */
export function rejectingBatches<Client extends object | undefined>(
  prisma: { $extends?(extension: object): Client },
  isRejected: (request: Request) => boolean = () => true,
): Client | undefined {
  const derived = prisma.$extends?.({ name: "assent", client: { [EXTENDED]: true } });
  if (!derived || !(EXTENDED in derived)) return derived;
  const execute = Reflect.get(derived, EXECUTE) as (request: Request) => Promise<unknown>;
  // Moving the query back to its transaction would not help, because the rest of the batch would still commit by itself.
  Reflect.set(derived, EXECUTE, function (this: unknown, request: Request): Promise<unknown> {
    if (request.transaction?.kind === "batch" && isRejected(request)) return Promise.reject(new UsageError(FOREIGN_BATCH));
    return execute.call(this, request);
  });
  return derived;
}

/** In a local commit, a read in a batch stores nothing, so it runs as in a plain transaction. */
const mayWrite = (request: Request): boolean =>
  MODEL_WRITES.includes(request.action) || RAW_QUERIES.includes(request.clientMethod);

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
  const extended = rejectingBatches(prisma, mayWrite);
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

/** The derived client does not see a batch in which the application itself puts a query. */
function keepOutOfBatches(query: unknown): unknown {
  if (isObject(query) && typeof query.requestTransaction === "function") {
    query.requestTransaction = () => {
      throw new UsageError(FOREIGN_BATCH);
    };
  }
  return query;
}
