// The public interface of the package. `merganser/automerge` is separate, because its dependency is optional.

export type { BatchWrite, BatchWriteWithId } from "./batch.js";
export { Client, type ConfigureKeyspaceOptions, connect, type CreateKeyspaceOptions } from "./client.js";
export { type Choice, Conflicts, type DryRunOptions, type ExplainOptions, type UndoOptions } from "./conflicts.js";
export { Counter, JsonDocument, JsonMap, StringSet } from "./datatypes.js";
export { Entry, type SavedEntry } from "./entry.js";
export * from "./errors.js";
export type { FeedEvent } from "./feed.js";
export {
  CommonAncestor_Kind as AncestorKind,
  type ConflictEntry,
  type DryRunReply,
  type ExplainReply,
  type KeyVersion,
  type OpenConflict,
  type PolicyAnswer,
  PolicyAnswer_Kind as AnswerKind,
} from "./generated/merganser/v1/conflicts.js";
export type { Acks, Dot, MergeReport, Problem, QueryAnswer, Sibling, WriteMerge } from "./generated/merganser/v1/kv.js";
export {
  LawCheck_Outcome as LawCheckOutcome,
  type Plugin,
  type UploadReply,
  World,
} from "./generated/merganser/v1/plugins.js";
export { type Bytes, type Key, KEY_BYTES_MAX, type KeyParts, VALUE_BYTES_MAX } from "./input.js";
export type { Json } from "./json.js";
export { Keyspace } from "./keyspace.js";
export { Lease } from "./lease.js";
export type * from "./options.js";
export type { Outcome, QueryResult, Result, Revision, Written } from "./results.js";
export type { Page } from "./scan.js";
export type { KeyspaceChanges, KeyspaceInfo, KeyspaceSettings } from "./settings.js";
export type { WriteId } from "./store.js";
export type { WatchEvent } from "./watch.js";
