// A scripted node. Each test supplies the methods that it needs.

import { readFileSync } from "node:fs";
import type { TestContext } from "node:test";
import { promisify } from "node:util";
import { BinaryWriter } from "@bufbuild/protobuf/wire";
import * as grpc from "@grpc/grpc-js";
import { ClusterService, TopologyReply } from "../src/generated/merganser/v1/cluster.js";
import { ConflictsService } from "../src/generated/merganser/v1/conflicts.js";
import { KeyspacesService } from "../src/generated/merganser/v1/keyspaces.js";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { type Client, connect, type ConnectOptions } from "../src/index.js";

const METHODS = {
  ...wire.KvService,
  create: KeyspacesService.create,
  describe: KeyspacesService.get,
  drop: KeyspacesService.drop,
  undo: ConflictsService.undo,
};

type Methods = typeof METHODS;
type RequestOf<Name extends keyof Methods> = ReturnType<Methods[Name]["requestDeserialize"]>;
export type Script = { [Name in keyof Methods]?: (request: RequestOf<Name>) => object | Promise<object> };

/** Starts a node for each script, and connects to them. A method that returns a `problem` fails with it. */
export async function scripted(t: TestContext, scripts: Script | Script[], options?: ConnectOptions): Promise<Client> {
  const nodes = await Promise.all([scripts].flat().map(serve));
  const addresses = nodes.map(({ port }) => `127.0.0.1:${port}`);
  const db = await connect(addresses.join(), { attemptTimeoutMs: 60_000, timeoutMs: 60_000, ...options });
  t.after(() => {
    db.close();
    for (const { server } of nodes) server.forceShutdown();
  });
  return db;
}

async function serve(script: Script): Promise<{ server: grpc.Server; port: number }> {
  const now = () => ({ moment: { session: 1n, runningMs: 1000n, storeByMs: 0n }, heedsStoreBy: true });
  const server = new grpc.Server();
  for (const [name, answer] of Object.entries({ now, ...script })) {
    const method = METHODS[name as keyof Methods] as grpc.MethodDefinition<unknown, unknown>;
    const handle: grpc.handleUnaryCall<unknown, object> = async ({ request }, done) => {
      const reply = await answer(request as never);
      if ("problem" in reply) done(statusOf(reply.problem as wire.Problem));
      else done(null, reply);
    };
    server.addService({ [name]: method }, { [name]: handle });
  }
  const topology = (call: grpc.ServerWritableStream<unknown, TopologyReply>) => call.write(TopologyReply.create());
  server.addService({ topology: ClusterService.topology }, { topology });
  const port = await promisify(server.bindAsync.bind(server))("127.0.0.1:0", grpc.ServerCredentials.createInsecure());
  return { server, port };
}

function statusOf(problem: wire.Problem): Partial<grpc.StatusObject> {
  const status = new BinaryWriter().uint32(0x1a).fork();
  status.uint32(0x0a).string("type.googleapis.com/merganser.v1.Problem");
  status.uint32(0x12).bytes(wire.Problem.encode(problem).finish());
  const metadata = new grpc.Metadata();
  metadata.set("grpc-status-details-bin", Buffer.from(status.join().finish()));
  return { code: problem.code, metadata };
}

const FAILURES = JSON.parse(readFileSync(new URL("../../../conformance/failures.json", import.meta.url), "utf8"));

/** Returns a failure with the advice that a node gives for its kind of detail. */
export function failure(problem: Parameters<typeof wire.Problem.create>[0]): { problem: wire.Problem } {
  const names = Object.keys(problem ?? {}).map((field) => field.replace(/[A-Z]/g, "_$&").toLowerCase());
  const row = names.map((name) => FAILURES[name]).find(Boolean);
  const effect = wire.Problem_Effect[`EFFECT_${row?.effect.toUpperCase()}` as keyof typeof wire.Problem_Effect];
  const retry = wire.Problem_Retry[`RETRY_${row?.retry.toUpperCase()}` as keyof typeof wire.Problem_Retry];
  return { problem: wire.Problem.create({ code: grpc.status.ABORTED, effect, retry, ...problem }) };
}

export function found(values: string[], fields: Partial<wire.GetReply> = {}): wire.GetReply {
  return wire.GetReply.create({
    state: values.length > 0 ? wire.State.STATE_FOUND : wire.State.STATE_NOT_FOUND,
    siblings: values.map((value) => ({ value: Buffer.from(value) })),
    context: Buffer.from(values.length > 0 ? "read" : ""),
    heedsAtLeast: true,
    ...fields,
  });
}

export function holding(value: Buffer | undefined): wire.GetReply {
  return value ? found([""], { siblings: [wire.Sibling.create({ value })] }) : found([]);
}

export const written = (): wire.WriteReply => wire.WriteReply.create({ context: Buffer.from("written") });

export function answer(result: string | Uint8Array): wire.QueryReply {
  return wire.QueryReply.create({ state: wire.State.STATE_FOUND, result: Buffer.from(result), heedsAtLeast: true });
}

/** Returns a method that acknowledges writes and records them in `seen`. */
export function recording<Request>(seen: Request[]): (request: Request) => wire.WriteReply {
  return (request) => {
    seen.push(request);
    return written();
  };
}
