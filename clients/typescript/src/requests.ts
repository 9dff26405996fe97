// Builds the messages of requests from the caller's arguments.

import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { ContextRequired, InvalidArgument } from "./errors.js";
import * as wire from "./generated/merganser/v1/kv.js";
import { type Bytes, choice, duration, type KeyParts, orEmpty, toValue, UINT32_MAX, wholeNumber } from "./input.js";
import { stringifyJson } from "./json.js";
import type { ApplyOptions, PatchOptions, PutOptions, Quorum, WriteOptions } from "./options.js";

/** A write without its deadline, which differs for each attempt. */
export type Write =
  | { put: wire.PutRequest }
  | { delete: wire.DeleteRequest }
  | { apply: wire.ApplyRequest }
  | { patch: wire.PatchRequest };

/** The fields of `PutBasis` and `DeleteBasis`. */
export interface Basis {
  context?: Uint8Array;
  ifUnchangedSince?: Uint8Array;
  blind?: boolean;
  ifAbsent?: boolean;
  unlessRemoved?: boolean;
  base?: Bytes;
}

/** Where a write goes, and its id. */
export interface Target extends KeyParts {
  readonly keyspace: string;
  readonly requestId: Buffer;
  /** Whether the caller chose the id, and so may have sent it before. */
  readonly mayBeRetry: boolean;
}

/** A node's limit on a request, less room for all fields but the value, the base and the context. */
const PUT_BYTES_MAX = (2 << 20) - 2048;

const LEVELS = {
  one: wire.Quorum_Level.LEVEL_ONE,
  quorum: wire.Quorum_Level.LEVEL_QUORUM,
  all: wire.Quorum_Level.LEVEL_ALL,
  "local-one": wire.Quorum_Level.LEVEL_LOCAL_ONE,
  "local-quorum": wire.Quorum_Level.LEVEL_LOCAL_QUORUM,
  "each-quorum": wire.Quorum_Level.LEVEL_EACH_QUORUM,
};

export function quorum(size: Quorum | undefined, strict: boolean | undefined): wire.Quorum | undefined {
  if (size === undefined && strict === undefined) return undefined;
  const { STRICTNESS_KEYSPACE, STRICTNESS_STRICT, STRICTNESS_SLOPPY } = wire.Quorum_Strictness;
  const strictness = strict === undefined ? STRICTNESS_KEYSPACE : strict ? STRICTNESS_STRICT : STRICTNESS_SLOPPY;
  if (typeof size === "number") return { replicas: wholeNumber("a quorum", size, 1, UINT32_MAX), strictness };
  return {
    level: size === undefined ? wire.Quorum_Level.LEVEL_KEYSPACE : choice("a quorum", size, LEVELS),
    strictness,
  };
}

export function put(target: Target, value: Bytes, options: PutOptions & Basis): { put: wire.PutRequest } {
  checkBasis(options);
  const { context, ifUnchangedSince, ttlMs, base } = options;
  const request: wire.PutRequest = {
    keyspace: target.keyspace,
    key: target.key,
    sortKey: target.sortKey,
    requestId: target.requestId,
    mayBeRetry: target.mayBeRetry,
    value: toValue("the value", value),
    context: orEmpty("the context", context),
    ifUnchangedSince: orEmpty("the context", ifUnchangedSince),
    // An empty context comes from a read that found nothing, unless there is a base, which then stands in for it.
    blind: options.blind === true || (context?.length === 0 && base === undefined),
    ifAbsent: options.ifAbsent === true || ifUnchangedSince?.length === 0,
    base: base === undefined ? undefined : toValue("the base", base),
    write: quorum(options.write, options.strict),
    contentType: options.contentType ?? "",
    ttlMs: ttlMs === undefined ? undefined : duration("ttlMs", ttlMs),
    expiresAtMs: options.expiresAtMs,
    canSendBase: false,
    refuseOverlap: options.refuseOverlap === true,
    updateRun: wire.PutRequest_UpdateRun.UPDATE_RUN_UNSPECIFIED,
    unlessRemoved: options.unlessRemoved === true,
    timeoutMs: 0,
    until: undefined,
    retryOfMsAgo: 0n,
  };
  // The node can look for the base itself, so a put is never refused for the size of both values.
  const otherBytes = request.value.length + request.context.length + request.ifUnchangedSince.length;
  if (request.base && request.base.length + otherBytes > PUT_BYTES_MAX) request.base = undefined;
  return { put: request };
}

export function patch(
  target: Target,
  given: object | Bytes,
  format: wire.PatchRequest_Format,
  options: PatchOptions,
  session: wire.Session | undefined,
): Write {
  checkBasis(options);
  const { ifUnchangedSince, ttlMs, base } = options;
  // On the wire, an empty condition would mean no condition.
  if (ifUnchangedSince?.length === 0) throw new ContextRequired("a conditional patch needs the context of a document");
  const isText = typeof given === "string" || given instanceof Uint8Array;
  const request = wire.PatchRequest.create({
    ...target,
    patch: toValue("the patch", isText ? given : stringifyJson(given)),
    format,
    context: orEmpty("the context", options.context),
    ifUnchangedSince: orEmpty("the context", ifUnchangedSince),
    base: base === undefined ? undefined : toValue("the base", base),
    ttlMs: ttlMs === undefined ? undefined : duration("ttlMs", ttlMs),
    write: quorum(options.write, options.strict),
  });
  const hasContext = request.context.length > 0 || request.ifUnchangedSince.length > 0;
  return { patch: hasContext ? request : { ...request, session } };
}

/** Returns a copy without the base if a node would ask for that, and otherwise `write` itself. */
export function withoutBase(write: Write): Write {
  if ("put" in write && write.put.canSendBase) return { put: { ...write.put, base: undefined } };
  if ("patch" in write && write.patch.base) return { patch: { ...write.patch, base: undefined } };
  return write;
}

export function remove(target: Target, options: WriteOptions & Basis): Write {
  checkBasis(options);
  const request: wire.DeleteRequest = {
    ...target,
    context: orEmpty("the context", options.context),
    ifUnchangedSince: orEmpty("the context", options.ifUnchangedSince),
    blind: options.blind === true,
    write: quorum(options.write, options.strict),
    timeoutMs: 0,
    until: undefined,
    retryOfMsAgo: 0n,
  };
  return { delete: request };
}

export function apply(target: Target, operation: Bytes, options: ApplyOptions, observed: wire.Dot[]): Write {
  const request: wire.ApplyRequest = {
    keyspace: target.keyspace,
    key: target.key,
    sortKey: target.sortKey,
    requestId: target.requestId,
    mayBeRetry: target.mayBeRetry,
    op: toValue("the operation", operation),
    ttlMs: options.ttlMs === undefined ? undefined : duration("ttlMs", options.ttlMs),
    extendTtl: options.extendTtl === true,
    query: optionalQuery(options.query),
    requireReadQuorum: options.requireReadQuorum === true,
    unlessRemoved: options.unlessRemoved === true,
    observed,
    context: orEmpty("the context", options.context),
    write: quorum(options.write, options.strict),
    timeoutMs: 0,
    until: undefined,
    retryOfMsAgo: 0n,
  };
  return { apply: request };
}

/** Converts a query, for which being empty differs from being absent. */
export function optionalQuery(query: Bytes | undefined): Buffer | undefined {
  return query === undefined ? undefined : toValue("the query", query);
}

function checkBasis({ context, ifUnchangedSince, blind, ifAbsent }: Basis): void {
  if ([context, ifUnchangedSince, blind, ifAbsent].filter(Boolean).length > 1) {
    throw new InvalidArgument("give only one of context, ifUnchangedSince, ifAbsent and blind");
  }
}

export function payloadBytes(write: Write): number {
  if ("put" in write) return write.put.value.length;
  if ("patch" in write) return write.patch.patch.length;
  return "apply" in write ? write.apply.op.length : 0;
}

export function targetOf(write: Write): Omit<Target, "mayBeRetry"> {
  if ("patch" in write) return write.patch;
  return "put" in write ? write.put : "delete" in write ? write.delete : write.apply;
}

export function isRerun(write: Write): boolean {
  return "put" in write && write.put.updateRun === wire.PutRequest_UpdateRun.UPDATE_RUN_RERUN;
}

/** Returns the contexts of a write that the context of its reply covers. */
export function replacedBy(write: Write): Buffer[] {
  // A patch with a chosen id may repeat one that came before the writes of its session.
  if ("patch" in write) return write.patch.mayBeRetry ? [] : (write.patch.session?.contexts ?? []);
  // The reply to a duplicate rerun covers only the earlier attempt.
  if ("apply" in write || isRerun(write)) return [];
  const { context, ifUnchangedSince } = "put" in write ? write.put : write.delete;
  return [context.length > 0 ? context : ifUnchangedSince];
}

/**
 * Returns a copy of `write` for one attempt. With `retryOfMsAgo`, an `lww` write keeps the time of its first, and an
 * atomic keyspace knows how far back to look for it.
 */
export function timed(write: Write, until: wire.Moment, timeoutMs: number, retryOfMsAgo: bigint): Write {
  if ("put" in write) return { put: { ...write.put, until, timeoutMs, retryOfMsAgo } };
  if ("delete" in write) return { delete: { ...write.delete, until, timeoutMs, retryOfMsAgo } };
  if ("patch" in write) return { patch: { ...write.patch, until, timeoutMs, retryOfMsAgo } };
  return { apply: { ...write.apply, until, timeoutMs, retryOfMsAgo } };
}

type Rewrite = Pick<wire.RewriteRequest, "keyspace" | "sources" | "edited">;

/** `Kv.Rewrite`, with an encoder that copies the texts once. The generated one copies them about four times. */
export const REWRITE = {
  ...wire.KvService.rewrite,
  requestSerialize: ({ keyspace, sources, edited }: Rewrite): Buffer =>
    Buffer.concat([
      ...field(1, [Buffer.from(keyspace)]),
      ...sources.flatMap(({ stored, encoded }) => field(2, [...field(1, [stored]), ...field(2, [encoded])])),
      ...field(3, [edited]),
    ]),
};

/** Puts the tag and the length of a protobuf field before the chunks of its content. */
function field(number: number, chunks: Uint8Array[]): Uint8Array[] {
  const length = chunks.reduce((sum, chunk) => sum + chunk.length, 0);
  return [new BinaryWriter().tag(number, WireType.LengthDelimited).uint32(length).finish(), ...chunks];
}
