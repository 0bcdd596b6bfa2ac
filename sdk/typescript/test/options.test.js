// An option that the SDK does not know is never ignored. Nothing here reaches a server.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Assent, localPg, localPrisma, participant } from "@assent-tx/sdk";
import { fromDrizzle } from "@assent-tx/sdk/drizzle";
import { fromPg } from "@assent-tx/sdk/pg";
import { AssentPrismaPg, fromPrisma } from "@assent-tx/sdk/prisma";
import { Recorder, startCoordinator } from "@assent-tx/sdk/testing";
import { drizzle } from "drizzle-orm/node-postgres";
import { Pool } from "pg";
import { z } from "zod";

const PAY = { service: "bank", payload: 1 };
const ADDRESS = "http://127.0.0.1";
const pool = new Pool();
const prisma = { $connect() {}, $extends() {}, $transaction() {} };
const local = { service: "shop-db", transaction: (work) => work(), execute: async () => {} };
const unknown = (name) => ({ name: "UsageError", message: new RegExp(`has no option ${name}: `) });
const desk = (options) => participant("desk", fromPg(pool), { url: ADDRESS, coordinator: { endpoints: ADDRESS }, ...options });

test("a client rejects the options that earlier releases had", () => {
  for (const name of ["lenientJoins", "poolTimeouts", "ignoreSavepoints", "rawCommitErrors"])
    assert.throws(() => new Assent({ endpoints: ADDRESS, [name]: true }), { message: new RegExp(`${name}: .*changelog`) });
});

test("an adapter rejects an option that earlier releases had", () => {
  assert.throws(() => localPrisma("shop-db", prisma, undefined, { allowBatches: true }), unknown("allowBatches"));
});

test("everything that takes options rejects an unknown one", async () => {
  const assent = new Assent({ endpoints: ADDRESS, own: fromPg(pool, { service: "shop-db" }) });
  assent.close(); // a call that passed the check would fail with another message
  for (const name of ["timeout", "idempotency_key", "toString"]) {
    const options = { [name]: 1 };
    for (const use of [
      () => new Assent(options),
      () => assent.submit([PAY], options),
      () => assent.run(options, assert.fail),
      () => assent.commit(local, options, assert.fail),
      () => assent.reserveFirst(local, [PAY], options, assert.fail),
      () => assent.get("id", options),
      () => assent.outcome("key", options),
      () => assent.rollback("id", options),
      () => new Recorder().commit(local, options, assert.fail),
      () => fromPg(pool, options),
      () => fromDrizzle(drizzle(pool), options),
      () => fromPrisma(prisma, new AssentPrismaPg(pool), options),
      () => desk(options),
      () => desk({ coordinator: options }),
      () => desk().operation("a", z.any(), assert.fail, options),
      () => desk().action("a", z.any(), assert.fail, options),
      () => desk().externalAction("a", z.any(), assert.fail, options),
      () => startCoordinator(options),
    ])
      await assert.rejects(async () => use(), unknown(name), String(use));
  }
});

test("undefined members, shared options and an adapter's own members are accepted", async () => {
  const options = { endpoints: ADDRESS, failFast: true, lenientJoins: undefined };
  assert.doesNotThrow(() => new Assent(options));
  assert.doesNotThrow(() => desk({ coordinator: options }));
  assert.doesNotThrow(() => localPrisma("shop-db", prisma, { timeout: 1 }, undefined));

  class Shop {
    service = "shop-db";
    isOpen = true;
    transaction = local.transaction;
    execute = local.execute;
  }
  const recorder = new Recorder();
  for (const adapter of [new Shop(), { ...localPg("shop-db", pool), ...local, pool, tracking: undefined }])
    await recorder.commit(adapter, { id: "for submit", timeout: undefined }, (_db, operations) => operations.push(PAY));
  assert.equal(recorder.submissions.length, 2);
});
