// What a participant tells the coordinator about a payload that does not fit. See docs/reference/participant-protocol.md.
import { type Decoded, tokensOf } from "./contract.js";
import type { Answer, IncomingCall } from "./routes.js";

const MAX_DECLINED_FIELDS = 100;
const MAX_DROPPED_FIELDS = 5;

/** Makes a load balancer choose again. */
export const MOVE_ON = { connection: "close" };

/** What the coordinator requests for a misfit. */
export interface Policy {
  onMisfit: "decline" | "refuse" | "drop";
  /** The tokens of a message's fields that no instance knows, or of an undo's fields that its do has dropped. */
  ignored: string[];
}

export function policyOf({ headers }: IncomingCall): Policy {
  const requested = headers["assent-on-misfit"];
  const onMisfit = requested === "decline" || requested === "refuse" ? requested : "drop";
  return { onMisfit, ignored: headers["assent-ignore-fields"]?.split(",").map((token) => token.trim()) ?? [] };
}

/** Returns the answer that sends a call to another instance, if one of its payloads requires that. */
export function decline({ onMisfit, ignored }: Policy, payloads: Decoded[]): Answer | undefined {
  if (onMisfit !== "decline" || !payloads.some(({ misfit }) => misfit)) return undefined;
  const misfits = payloads
    .flatMap(({ misfit }) => misfit ?? [])
    .filter(({ unknown }) => unknown.length === 0 || tokensOf(unknown).some((token) => !ignored.includes(token)));
  if (!misfits[0]) return undefined;
  const tokens = tokensOf(misfits.flatMap(({ unknown }) => unknown)).slice(0, MAX_DECLINED_FIELDS);
  return { status: 421, body: JSON.stringify({ error: misfits[0].summary, unknown_fields: tokens }), headers: MOVE_ON };
}

/** Returns the handler's input, or throws. Call it only once the work is due, because a duplicate needs no fitting payload. */
export function inputOf(decoded: Decoded, { onMisfit }: Policy): unknown {
  if (decoded.misfit && onMisfit === "refuse") throw decoded.misfit;
  return decoded.input();
}

/** Returns the answer of an undo that has failed with `error`, if that is its misfit. Other errors may quote data. */
export function cannotUndo(error: unknown, { misfit }: Decoded): Answer | undefined {
  return misfit && error === misfit ? { status: 500, body: JSON.stringify({ error: misfit.summary }) } : undefined;
}

/**
 * Adds to a successful do's answer what became of the payload's fields. An open schema keeps its other fields, so it lists none.
 * The paths of `rounded` numbers count as dropped fields.
 */
export function withFieldHeaders(
  answer: Answer,
  { misfit, isChecked }: Decoded,
  { onMisfit }: Policy,
  rounded: readonly string[],
): Answer {
  if (answer.status !== 200) return answer;
  const headers: Record<string, string> = {};
  if (isChecked && onMisfit !== "drop") headers["assent-fields"] = "checked";
  const dropped = misfit && onMisfit !== "refuse" ? [...misfit.unknown, ...rounded] : rounded;
  if (dropped.length > 0) headers["assent-dropped-fields"] = tokensOf(dropped).slice(0, MAX_DROPPED_FIELDS).join();
  return { status: answer.status, body: answer.body, headers };
}
