// Checks a service's unfinished actions against the handlers of a version that is about to be deployed.
import { type Api, isForgotten } from "./api.js";
import { Deadline } from "./deadline.js";
import { UsageError } from "./errors.js";
import { decodeUndo, type Handlers } from "./handlers.js";
import type { Branch, Transaction } from "./transaction.js";

/** In the order in which transactions pass them, so that one that moves on during the check is still found. */
const STATES = ["active", "preparing", "in_doubt", "outbox"];
/** The states of an action that will not be called again. */
const ENDED = new Set(["refused", "not_contacted", "undone", "dropped"]);
const PAGE_SIZE = 1000;
const REQUEST_MS = 30_000;

type PendingBranch = Branch & { id: string; payloads?: unknown[] };

/** Returns one text for each unfinished action of `service` that `handlers` could not take, or would take without a field. */
export async function checkPending<Db>(
  api: Api,
  service: string,
  handlers: Handlers<Db>,
  signal?: AbortSignal,
): Promise<string[]> {
  const problems: string[] = [];
  for await (const t of unfinished(api, service, signal)) {
    for (const branch of (t.branches ?? []) as PendingBranch[]) {
      if (branch.service !== service || !isPending(t, branch)) continue;
      if (!branch.payloads && branch.results_omitted)
        throw new UsageError(`cannot read the payloads of transaction ${t.id}: checkPending needs the role read-data`);
      const problem = branch.payloads && (await problemOf(handlers, branch, branch.payloads[0]));
      if (problem) problems.push(`${t.id}/${branch.id}: ${problem}`);
    }
  }
  return problems;
}

async function* unfinished(api: Api, service: string, signal: AbortSignal | undefined): AsyncGenerator<Transaction> {
  const seen = new Set<string>();
  const scope = (): { deadline: Deadline } => ({ deadline: new Deadline(REQUEST_MS, signal) });
  for (const state of STATES) {
    let token = "";
    do {
      const query = new URLSearchParams({ service, state, page_size: String(PAGE_SIZE), page_token: token });
      const page = await api.call(scope(), {
        method: "GET",
        path: `/v1/transactions?${query}`,
        accept: (body) => body as { transactions?: { id: string }[]; next_page_token?: string },
      });
      for (const { id } of page.transactions ?? []) {
        if (seen.has(id)) continue;
        seen.add(id);
        const t = await api.get(scope(), id).catch((error: unknown) => (isForgotten(error) ? undefined : Promise.reject(error)));
        if (t && !t.results_omitted) yield t; // with that flag, only the outcome is still known
      }
      token = page.next_page_token ?? "";
    } while (token);
  }
}

function isPending(t: Transaction, { action, when, state }: Branch): boolean {
  if (!action || ENDED.has(state)) return false;
  if (when === "after_commit") return state !== "done";
  return when === "before_commit" && t.state !== "committing" && t.state !== "committed";
}

async function problemOf<Db>(
  handlers: Handlers<Db>,
  { action: name = "", when }: Branch,
  payload: unknown,
): Promise<string | undefined> {
  const action = handlers.actions.get(name);
  if (!action) return `this version lacks the action ${name}`;
  if (when === "after_commit") return (await action.contract.judge(payload)).misfit?.summary;
  if (!action.undo) return `this version lacks the undo of ${name}`;
  return (await decodeUndo(action, payload, [])).misfit?.summary;
}
