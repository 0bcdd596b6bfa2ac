export { currentOperations, type Operations } from "./additions.js";
export {
  Assent,
  type AssentOptions,
  type CallOptions,
  type CommitOptions,
  type IncomingHeaders,
  type OutcomeOptions,
  type OwnOptions,
  type RunOptions,
  type SubmitOptions,
} from "./client.js";
export type { Database, DatabaseOptions } from "./database.js";
export { Aborted, LocalCommitLost, OutcomeUnknown, Refusal, Rejected, Replayed, TablesMissing, UsageError } from "./errors.js";
export type {
  ActionOptions,
  Call,
  Declaration,
  ExternalActionOptions,
  ExternalCall,
  ExternalHandler,
  Handler,
  Schema,
  TypeSettings,
} from "./handlers.js";
export type { KeyOutcome } from "./idempotency.js";
export { newId } from "./ids.js";
export type { AsJson } from "./json.js";
export { localKnex } from "./knex.js";
export { type Local, localDrizzle, localPg, localPrisma, type Tracking } from "./local.js";
export { participant, type Participant, type ParticipantOptions } from "./participant.js";
export type { ConnectionOptions } from "./settings.js";
export {
  type Abort,
  type Branch,
  isAborted,
  isCommitted,
  type Lock,
  type LockMode,
  type Operation,
  type Transaction,
} from "./transaction.js";
export type { StepOptions, Tx } from "./tx.js";
