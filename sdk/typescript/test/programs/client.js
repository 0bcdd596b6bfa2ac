// The program for `assent conformance client`.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Aborted, Assent, OutcomeUnknown, Rejected, Replayed, ResultsOmittedError } from "@assent-tx/sdk";
import { parse, stringify } from "../../dist/json.js";
import { database, perform } from "./effects.js";

const steps = {
  now: (tx, { service, payload, locks }) => tx.now(service, payload, { locks }),
  defer: (tx, { service, payload, locks }) => tx.defer(service, payload, { locks }),
  act: (tx, { service, action, payload, locks }) => tx.act(service, action, payload, { locks }),
  after_commit: (tx, { service, action, payload, order }) => tx.afterCommit(service, action, payload, { order }),
  lock: (tx, locks) => tx.lock(locks),
  own: async (tx, payload) => void (await perform(tx.db, payload)),
  sleep_ms: (_tx, ms) => sleep(ms),
  wait: ({ signal }) => sleep(3_600_000, undefined, { signal }),
  throw: (_tx, message) => Promise.reject(new Error(message)),
};

async function take(tx, list) {
  const results = [];
  for (const { catch: caught, ...step } of list) {
    const [[name, argument]] = Object.entries(step);
    try {
      results.push(await steps[name](tx, argument));
    } catch (error) {
      if (!caught) throw error;
      results.push(null);
    }
  }
  return results;
}

function resultsOf(t, operations) {
  try {
    return { results: operations.map(({ action }, i) => (action ? t.branches[i].result : t.branches[i].results?.[0]) ?? null) };
  } catch (error) {
    if (error instanceof ResultsOmittedError) return { omitted: true };
    throw error;
  }
}

async function call(assent, request, progress, signal) {
  const options = { signal, timeoutMs: request.timeout_ms, labels: request.labels };
  if ("idempotency_key" in request) options.idempotencyKey = request.idempotency_key;
  const locks = request.own?.locks;
  if (request.get) return { outcome: "ok", state: (await assent.get(request.get, { signal })).state };
  if (request.rollback) return { outcome: "ok", state: (await assent.rollback(request.rollback, { signal })).state };
  if (request.submit) {
    const { operations, id, read } = request.submit;
    const t = await assent.submit(operations, { ...options, id });
    const outcome = t.replayed && options.idempotencyKey ? "replayed" : "committed";
    return { outcome, id: t.id, ...(read && resultsOf(t, operations)) };
  }
  if (request.join !== undefined) {
    const headers = request.join ? { "assent-transaction": request.join, "assent-call": request.call } : {};
    await assent.join(headers, { locks, signal }, (_db, tx) => take(tx, request.run));
    return { outcome: "ok" };
  }
  return assent.run(
    { ...options, locks, lockAtBegin: request.own?.named, idleTimeoutMs: request.idle_timeout_ms, tries: request.tries },
    async (tx) => {
      progress.tries++;
      return { outcome: "committed", id: tx.id, results: await take(tx, request.run) };
    },
  );
}

function describe(error) {
  const { id, reason, code, position, service, message } = error;
  if (error instanceof Aborted) return { outcome: "aborted", id, reason, code, position, service, message };
  if (error instanceof Replayed) return { outcome: "replayed", id: error.transaction.id };
  if (error instanceof Rejected) return { outcome: "rejected", reason, message };
  return error instanceof OutcomeUnknown ? { outcome: "unknown", id, message } : { outcome: "thrown", message };
}

console.log(
  stringify({
    features: [
      "submit",
      "run",
      "get",
      "labels",
      "order",
      "big_integers",
      "own",
      "join",
      "join_steps",
      "calls",
      "bounded_pool",
      "idempotency_keys",
      "bounded_retries",
      "cancel",
      "stop_on_abort",
      "codes",
      "positions",
      "named_branches",
      "results",
    ],
  }),
);
const running = new Map();
createInterface({ input: process.stdin }).on("line", async (line) => {
  const request = parse(line);
  if ("cancel" in request) return running.get(request.cancel)?.abort();
  const caller = new AbortController();
  const timer = setTimeout(() => caller.abort(), request.deadline_ms);
  running.set(request.n, caller);
  const assent = new Assent({ endpoints: request.endpoints, token: request.token, own: database });
  const progress = { tries: 0 };
  const response = await call(assent, request, progress, caller.signal).catch(describe);
  clearTimeout(timer);
  running.delete(request.n);
  assent.close();
  console.log(stringify({ n: request.n, ...progress, ...response }));
});
