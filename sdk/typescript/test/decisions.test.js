// How long a call waits for its decision, and what it reports without one. A scripted node stands in for the coordinator.
import assert from "node:assert/strict";
import { text } from "node:stream/consumers";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { Assent, newId, ResultsOmittedError } from "@assent-tx/sdk";
import { Recorder } from "@assent-tx/sdk/testing";
import { COMPLETION_MS, completionLeftMs } from "../dist/attempt.js";
import { listen } from "./support.js";

const PAY = { service: "bank", payload: 1 };
const LONG = { timeoutMs: 240_000 };
const local = { service: "shop-db", transaction: (work) => work(), execute: async () => {} };

const rejection = (status, reason, metadata) => [status, { message: reason, details: [{ domain: "assent", reason, metadata }] }];
const NOT_READY = rejection(503, "NOT_READY");
const FORBIDDEN = rejection(403, "PERMISSION_DENIED");
const state = (name, more) => (request) => [200, { id: request.id, state: name, ...more }];
/** Returns the responses in turn, and then repeats the last. */
const inTurn =
  (...responses) =>
  () =>
    responses.length > 1 ? responses.shift() : responses[0];

/** Starts a node on which everything commits, except as `routes` say. `log` has each request's route and its `wait`. */
async function start(t, routes) {
  const log = [];
  const handlers = {
    transactions: (request) => state(request.decided_by ? "preparing" : "committed", { mark: { sql: "MARK" } })(request),
    begin: state("active"),
    heartbeat: state("active"),
    commit: state("committed"),
    rollback: state("aborted"),
    ...routes,
  };
  const server = await listen(async (request, response) => {
    const route = /[\da-f-]{36}$/.test(request.url) ? "get" : /(\w+)(\?.*)?$/.exec(request.url)[1];
    const body = { id: /[\da-f-]{36}/.exec(request.url)?.[0], ...JSON.parse((await text(request)) || "{}") };
    if (route !== "cluster" && route !== "heartbeat") log.push([route, body.wait].filter(Boolean).join(" "));
    const [status, reply] = (await handlers[route]?.(body)) ?? [200, {}];
    response.writeHead(status, { "assent-cluster": "test" }).end(JSON.stringify(reply));
  });
  const assent = new Assent({ endpoints: server.url });
  t.after(() => assent.close());
  t.after(server.close);
  return { assent, log };
}

const CALLS = {
  run: (assent, options) => assent.run({ ...LONG, ...options }, () => {}),
  commit: (assent, options) => assent.commit(local, { ...LONG, ...options }, (_db, operations) => operations.push(PAY)),
  reserveFirst: (assent, options) => assent.reserveFirst(local, [PAY], { ...LONG, ...options }, () => {}),
};

void describe("the wait for completion", { concurrency: true }, () => {
  /** Responds like a node whose participant is silent. */
  async function afterWaiting(request) {
    const respond = state("committing", { decided_at: new Date().toISOString() });
    await sleep(COMPLETION_MS);
    return respond(request);
  }

  for (const [name, call] of Object.entries(CALLS)) {
    test(`is not repeated by ${name} after the node has waited`, async (t) => {
      const { assent, log } = await start(t, { commit: afterWaiting });
      await call(assent);
      assert.deepEqual(log.slice(1), ["commit"]);
    });

    test(`is left to ${name} by a node that responds at the decision`, async (t) => {
      const decidedAt = new Date(Date.now() + 3_600_000).toISOString(); // so that a busy machine cannot use up the second
      const commit = (request) => state(request.wait ? "committed" : "committing", { decided_at: decidedAt })(request);
      const { assent, log } = await start(t, { commit });
      await call(assent);
      assert.deepEqual(log.slice(1), ["commit", "commit completed"]);
    });

    test(`is skipped by ${name} with decided`, async (t) => {
      const { assent, log } = await start(t, { commit: state("committing") });
      await call(assent, { wait: "decided" });
      assert.deepEqual(log.slice(1), ["commit decided"]);
    });
  }

  test("is left to the node by submit", async (t) => {
    const { assent, log } = await start(t, { transactions: state("committing") });
    await assent.submit([PAY]);
    await assent.submit([PAY], { wait: "decided" });
    assert.deepEqual(log, ["transactions", "transactions decided"]);
  });

  test("is not repeated for a duplicate after the node has waited", async (t) => {
    const holder = { id: newId(), replayed: true, idempotency_key: "k" };
    const begin = async (request) => [200, { ...(await afterWaiting(request))[1], ...holder }];
    const { assent, log } = await start(t, { begin });
    await assert.rejects(CALLS.run(assent, { idempotencyKey: "k" }), { name: "Replayed" });
    assert.deepEqual(log, ["begin"]);
  });

  test("lasts a second at most, whatever the node's clock says", () => {
    const longAgo = performance.now() - 60_000;
    assert.equal(completionLeftMs({ state: "committing", decided_at: "2999-01-01T00:00:00Z" }, longAgo), COMPLETION_MS);
    assert.equal(completionLeftMs({ state: "committing" }, longAgo), 0);
  });
});

void describe("after a rejection by a node that cannot know the transaction", { concurrency: true }, () => {
  for (const reason of ["NOT_READY", "NOT_LEADER"]) {
    test(`a submission that gives up with ${reason} has an unknown outcome`, async (t) => {
      const caller = new AbortController();
      // The signal must end a pause between attempts. An attempt that it cut off would be in doubt anyway.
      t.mock.method(caller.signal, "addEventListener", function (type, listener, options) {
        EventTarget.prototype.addEventListener.call(this, type, listener, options);
        if (log.length > 0) queueMicrotask(() => caller.abort());
      });
      const { assent, log } = await start(t, { transactions: () => rejection(503, reason) });
      await assert.rejects(assent.submit([PAY], { signal: caller.signal }), { name: "OutcomeUnknown", message: RegExp(reason) });
      assert.deepEqual(log, ["transactions"]);
    });
  }

  test("a later rejection proves nothing, and the id stays", async (t) => {
    const expired = rejection(400, "ID_EXPIRED", { coordinator_time_ms: String(Date.now()), shards: "1" });
    for (const later of [FORBIDDEN, expired]) {
      const { assent, log } = await start(t, { transactions: inTurn(NOT_READY, later) });
      await assert.rejects(assent.submit([PAY], LONG), { name: "OutcomeUnknown" });
      assert.deepEqual(log, ["transactions", "transactions"]);
    }
  });

  test("retries under overload stay limited", { timeout: 60_000 }, async (t) => {
    const [status, body] = rejection(429, "OVERLOADED");
    const beyondTheDeadline = [status, { ...body, details: [...body.details, { retryDelay: "3600s" }] }];
    const { assent } = await start(t, { transactions: inTurn(NOT_READY, beyondTheDeadline) });
    await assert.rejects(assent.submit([PAY], LONG), { name: "OutcomeUnknown", message: /OVERLOADED/ });
  });

  test("a commit request has an unknown outcome", async (t) => {
    const { assent } = await start(t, { commit: inTurn(NOT_READY, FORBIDDEN), rollback: () => FORBIDDEN });
    await assert.rejects(CALLS.run(assent), { name: "OutcomeUnknown" });
  });

  test("a step aborts its transaction, even if the function catches the error", async (t) => {
    const { assent, log } = await start(t, { operations: inTurn(NOT_READY, FORBIDDEN) });
    const work = (tx) => tx.do([PAY]).catch(() => {});
    await assert.rejects(assent.run(LONG, work), { name: "Aborted" });
    assert.deepEqual(log, ["begin", "operations", "operations", "rollback"]);
  });

  test("a begin, and a local commit without its mark, are still rejected", async (t) => {
    for (const call of Object.values(CALLS)) {
      const respond = inTurn(NOT_READY, FORBIDDEN);
      const { assent } = await start(t, { begin: respond, transactions: respond });
      await assert.rejects(call(assent), { name: "Rejected", reason: "PERMISSION_DENIED" });
    }
  });
});

test("a submission has time to wait for a service, and then its whole timeout", async (t) => {
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  t.mock.method(performance, "now", () => now() + skippedMs);
  const { assent } = await start(t, {
    transactions(request) {
      if (skippedMs === 1.5 * LONG.timeoutMs) return state("committed")(request);
      skippedMs += LONG.timeoutMs / 2;
      return NOT_READY;
    },
  });
  assert.equal((await assent.submit([PAY], LONG)).state, "committed");
});

void describe("omitted results", () => {
  const KEYED = { ...LONG, idempotencyKey: "cart/1" };
  const FLAGGED = { service: "seats", state: "committed", results_omitted: true };
  const WHOLE = { service: "cards", state: "done", action: "charge", result: "ch_1" };
  const REPLAY = { id: newId(), state: "committed", idempotency_key: "cart/1", replayed: true };
  const THIN = { ...REPLAY, branches: [], results_omitted: true };
  const replayOf = (call) => (assent) => call(assent, KEYED).then(assert.fail, (error) => (inspect(error), error.transaction));
  const LOOKUPS = {
    submit: (assent) => assent.submit([PAY], KEYED),
    get: (assent) => assent.get(REPLAY.id),
    rollback: (assent) => assent.rollback(REPLAY.id),
    outcome: async (assent) => (await assent.outcome("cart/1")).transaction,
    ...Object.fromEntries(Object.entries(CALLS).map(([name, call]) => [name, replayOf(call)])),
  };

  async function lookUp(t, how, view) {
    const respond = () => [200, view];
    const outcome = () => [200, { state: "committed", transaction: view, known_since: "2026-01-01T00:00:00Z" }];
    const { assent } = await start(t, { transactions: respond, begin: respond, get: respond, rollback: respond, outcome });
    return LOOKUPS[how](assent);
  }

  test("fail only at the flagged branch", async (t) => {
    const branches = [FLAGGED, WHOLE, { ...FLAGGED, results: ["without payloads"] }];
    const { assent } = await start(t, { transactions: state("committed", { branches }) });
    const transaction = await assent.submit([PAY]);
    const [seats, cards, trimmed] = transaction.branches;
    const expected = { id: transaction.id, service: "seats", committed: true, message: /has committed.*"seats".*do not repeat/ };
    assert.throws(() => seats.results, ResultsOmittedError);
    assert.throws(() => seats.result, expected);
    assert.deepEqual([cards.result, trimmed.results], ["ch_1", ["without payloads"]]);
  });

  for (const how of Object.keys(LOOKUPS)) {
    test(`fail in the earlier transaction that ${how} finds`, async (t) => {
      const [seats] = (await lookUp(t, how, { ...REPLAY, branches: [FLAGGED] })).branches;
      assert.throws(() => seats.results, { name: "ResultsOmittedError", service: "seats" });
      const thin = await lookUp(t, how, THIN);
      assert.throws(() => thin.branches, { name: "ResultsOmittedError", id: REPLAY.id, service: undefined, committed: true });
    });
  }

  test("do not keep a transaction from being printed, compared, copied, serialized or redacted", async (t) => {
    const flagged = { ...REPLAY, branches: [FLAGGED] };
    for (const [view, expected] of [
      [flagged, flagged],
      [THIN, { ...REPLAY, results_omitted: true }],
    ]) {
      const transaction = await lookUp(t, "get", view);
      assert.equal(inspect(transaction), inspect(expected));
      for (const copy of [transaction, { ...transaction }, structuredClone(transaction), JSON.parse(JSON.stringify(transaction))])
        assert.deepEqual(copy, expected);
      transaction.branches = "redacted";
      assert.equal(transaction.branches, "redacted");
    }
  });

  for (const name of ["active", "committed"]) {
    test(`fail a step whose transaction is ${name}`, async (t) => {
      const operations = ({ id }) => [200, { transaction: { id, state: name }, results_omitted: true }];
      const { assent, log } = await start(t, { operations });
      await assert.rejects(
        assent.run(LONG, (tx) => tx.now("seats", {})),
        (error) => error.name === "Aborted" && /too large.*retried after the commit/.test(error.cause.message),
      );
      assert.deepEqual(log, ["begin", "operations", "rollback"]);
    });
  }

  test("can be scripted for a recorder's next submission", async () => {
    const recorder = new Recorder();
    recorder.resultOf = ({ service }) => service;
    const commit = (callback, options = {}) =>
      recorder.commit(local, options, (_db, operations) => {
        operations.push(PAY, { service: "cards", action: "charge", payload: 1 });
        operations.beforeCommit(callback);
      });
    const seen = [];
    const read = ({ branches }) => [seen.push(branches[1].result), seen.push(branches[0].results)];
    recorder.omitNextResults("bank");
    await assert.rejects(commit(read), { name: "ResultsOmittedError", service: "bank", committed: false });
    await commit(read);
    assert.deepEqual([seen, recorder.submissions.length], [["cards", "cards", ["bank"]], 1]);
    recorder.omitNextResults("bank");
    await commit(inspect, KEYED);
    const { transaction } = await recorder.outcome("cart/1");
    assert.throws(() => transaction.branches[0].results, { name: "ResultsOmittedError", committed: true });
  });
});
