// Registration with a cluster that is too old for the optional fields.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Api } from "../dist/api.js";
import { Registrar, zoneName } from "../dist/registrar.js";
import { listen, until } from "./support.js";

for (const [reason, status] of [
  ["UNKNOWN_FIELD", 400],
  ["UPGRADE_PENDING", 503],
]) {
  test(`an instance adds its zone and its own watermark once ${reason} has ended`, async (t) => {
    const accepted = [];
    let rejections = 3;
    const node = await listen(async (request, response) => {
      const body = request.method === "PUT" ? JSON.parse(Buffer.concat(await request.toArray())) : undefined;
      const rejects = body?.own_watermark && rejections-- > 0;
      if (body && !rejects) accepted.push([body.zone, body.own_watermark, body.http]);
      response.writeHead(rejects ? status : 200, { "assent-cluster": "a".repeat(32) });
      response.end(JSON.stringify(rejects ? { details: [{ domain: "assent", reason }] } : { renew_after: "10ms" }));
    });
    const http = { in_doubt: node.url };
    const setup = async () => ({ identity: "x", cluster: null });
    const registration = { service: "s", instance: "i", zone: "eu-1a", body: () => ({ http }), setup, report: assert.fail };
    const registrar = new Registrar(new Api({ endpoints: node.url }), registration, 10);
    t.after(() => registrar.stop().finally(node.close));
    await registrar.start();
    await until(() => accepted.length >= 2);
    assert.deepEqual(accepted, [
      [undefined, undefined, undefined],
      ["eu-1a", true, http],
    ]);
  });
}

test("a zone is trimmed and checked", () => {
  assert.deepEqual([zoneName(" eu-1a\n"), zoneName(" ")], ["eu-1a", undefined]);
  assert.throws(() => zoneName("a,b"), /not a valid zone/);
});
