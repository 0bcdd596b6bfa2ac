// This file is only compiled, and on its own, because its setting applies to the whole program.
import { participant } from "@assent-tx/sdk";
import { fromPg } from "@assent-tx/sdk/pg";
import { Pool } from "pg";
import { z } from "zod";

declare module "@assent-tx/sdk" {
  interface TypeSettings {
    undoResult: "declared";
  }
}

type Visit = { id: number; at: Date };

participant("visits", fromPg(new Pool()), { url: "" }).action("visit", z.any(), (): Visit => ({ id: 1, at: new Date() }), {
  undo: (_db, _payload, visit: Visit) => visit.id,
});
