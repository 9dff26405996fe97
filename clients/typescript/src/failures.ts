// Turns a gRPC status, or a `Problem` of a batch or scan, into a typed error.

import { BinaryReader } from "@bufbuild/protobuf/wire";
import { status, type ServiceError } from "@grpc/grpc-js";
import * as errors from "./errors.js";
import {
  InvalidContext_Reason,
  KvService,
  Problem,
  Problem_Effect,
  Problem_Retry,
  type Resolution,
  Resolution_Kind,
} from "./generated/merganser/v1/kv.js";

export const TOO_OLD = "the node is too old for this client; upgrade the cluster first";

type ErrorClass = new (message: string, options: { problem?: Problem }) => errors.MerganserError;

const BY_DETAIL: [keyof Problem, ErrorClass][] = [
  ["notEnoughReplicas", errors.NotEnoughReplicas],
  ["uncertain", errors.Uncertain],
  ["siblingLimit", errors.SiblingLimit],
  ["tooLarge", errors.TooLarge],
  ["invalidValue", errors.InvalidValue],
  ["contextRequired", errors.ContextRequired],
  ["invalidContext", errors.InvalidContext],
  ["unknownKeyspace", errors.UnknownKeyspace],
  ["overloaded", errors.Overloaded],
  ["invalidArgument", errors.InvalidArgument],
  ["unresolved", errors.Unresolved],
  ["clockSkew", errors.ClockSkew],
  ["keyTooHot", errors.KeyTooHot],
  ["late", errors.Late],
  ["requestIdReused", errors.RequestIdReused],
  ["operandLimit", errors.OperandLimit],
  ["stale", errors.Stale],
  ["diskFull", errors.DiskFull],
  ["notServing", errors.NotServing],
  ["changed", errors.Changed],
  ["baseNeeded", errors.BaseNeeded],
  ["conflict", errors.Conflict],
  ["limitReached", errors.LimitReached],
  ["missingRight", errors.MissingRight],
];

/** The codes with which a node refuses a request for good. */
const BY_CODE = new Map<number, ErrorClass>([
  [status.INVALID_ARGUMENT, errors.InvalidArgument],
  [status.OUT_OF_RANGE, errors.InvalidArgument],
  [status.ALREADY_EXISTS, errors.AlreadyExists],
  [status.NOT_FOUND, errors.NotFound],
  [status.FAILED_PRECONDITION, errors.Refused],
  [status.PERMISSION_DENIED, errors.Refused],
  [status.UNAUTHENTICATED, errors.Refused],
]);

const TRANSIENT_CODES = new Set<number>([
  status.UNAVAILABLE,
  status.CANCELLED,
  status.DEADLINE_EXCEEDED,
  status.ABORTED,
]);
const INTERNAL: number = status.INTERNAL;

export function fromProblem(problem: Problem): errors.MerganserError {
  const { code, message, retry } = problem;
  const Detail = classOfDetail(problem);
  if (Detail) return new Detail(message, { problem });
  // The detail is absent or newer than this client, so follow the node's advice.
  const isTransient =
    retry === Problem_Retry.RETRY_UNSPECIFIED ? TRANSIENT_CODES.has(code) : retry !== Problem_Retry.RETRY_NO;
  if (isTransient && code !== INTERNAL) {
    return new errors.Unavailable(message, problem.effect !== Problem_Effect.EFFECT_NONE, problem);
  }
  return new (BY_CODE.get(code) ?? errors.ServerError)(message, { problem });
}

function classOfDetail(problem: Problem): ErrorClass | undefined {
  if (problem.notEnoughReplicas?.ofVoters) return errors.NoMajority;
  if (problem.uncertain?.change) return errors.UncertainChange;
  if (problem.invalidContext?.reason === InvalidContext_Reason.REASON_UNKNOWN_SEAL) return errors.UnknownSeal;
  return BY_DETAIL.find(([detail]) => problem[detail] !== undefined)?.[1];
}

export function fromStatus(address: string, error: ServiceError, path?: string): errors.MerganserError {
  const { code, details } = error;
  if (code === status.UNIMPLEMENTED && path === KvService.rewrite.path) {
    // During an upgrade, another node may have the method.
    return new errors.Unavailable(`${address}: ${TOO_OLD}`, false);
  }
  const problem = problemOf(error);
  if (problem) return fromProblem(problem);
  // grpc-js reports its own failures to encode and decode only in the text.
  if (details.startsWith("Request message serialization failure")) return new errors.InvalidArgument(details);
  if (details.startsWith("Response message parsing error")) return new errors.ServerError(details);
  const Refusal = BY_CODE.get(code);
  if (Refusal) return new Refusal(details, {});
  const reason =
    code === status.UNIMPLEMENTED
      ? "not a Merganser node, or a different version"
      : details.replace(/\. Resolution note: *$/, "");
  return new errors.Unavailable(`${address}: ${reason}`, code !== status.UNIMPLEMENTED);
}

/** Finds the `Problem` in a `google.rpc.Status`. If that cannot be decoded, the code alone classifies the error. */
function problemOf(error: ServiceError): Problem | undefined {
  const encoded = error.metadata.get("grpc-status-details-bin").at(0);
  if (!(encoded instanceof Uint8Array)) return undefined;
  try {
    for (const any of fields(encoded, 3)) {
      const isProblem = fields(any, 1).some((url) => Buffer.from(url).toString().endsWith("merganser.v1.Problem"));
      if (isProblem) return Problem.decode(fields(any, 2).at(0) ?? new Uint8Array());
    }
    return undefined;
  } catch {
    return undefined;
  }
}

/** Returns the contents of the length-delimited fields with this number. */
function fields(message: Uint8Array, wanted: number): Uint8Array[] {
  const reader = new BinaryReader(message);
  const found: Uint8Array[] = [];
  while (reader.pos < reader.len) {
    const [number, type] = reader.tag();
    if (number === wanted) found.push(reader.bytes());
    else reader.skip(type, number);
  }
  return found;
}

/** Returns whether a get must be repeated with `GetStream`. */
export function isReplyTooLarge(error: unknown): boolean {
  return error instanceof errors.TooLarge && error.problem?.tooLarge?.what === "reply";
}

/** Returns a caught error of the client, and throws anything else again. */
export function typed(error: unknown): errors.MerganserError {
  if (error instanceof errors.MerganserError) return error;
  throw error;
}

/** Throws `Unresolved` if a read has not merged everything that its key holds. */
export function checkResolved(resolution: Resolution | undefined): void {
  if (resolution?.kind !== Resolution_Kind.KIND_UNRESOLVED) return;
  const { reason, cause } = resolution;
  throw fromProblem(Problem.create({ message: `the key is unresolved: ${reason}`, unresolved: { reason, cause } }));
}
