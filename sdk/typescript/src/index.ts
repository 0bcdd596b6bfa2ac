export { currentOperations, type Operations } from "./additions.js";
export { Assent, type IncomingHeaders } from "./client.js";
export type {
  AssentOptions,
  CallOptions,
  CommitOptions,
  OutcomeOptions,
  OwnOptions,
  OwnRunOptions,
  RunOptions,
  SubmitOptions,
} from "./client-options.js";
export type { Schema } from "./contract.js";
export type { Database, DatabaseOptions } from "./database.js";
export {
  Aborted,
  Declined,
  LocalCommitLost,
  OutcomeUnknown,
  Refusal,
  Rejected,
  Replayed,
  ResultsOmittedError,
  TablesMissing,
  UsageError,
} from "./errors.js";
export type {
  ActionOptions,
  Call,
  Declaration,
  ExternalActionOptions,
  ExternalCall,
  ExternalHandler,
  Handler,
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
