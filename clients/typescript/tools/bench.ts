// Compares the client's throughput with that of the bare stubs, on a running `merganser dev`.
//
// The stubs make unary calls, with what docs/how-to/use-grpc-stubs.md asks for: a deadline and a request id. Short
// rounds of the two alternate, so that a change in the machine's load affects both. The ratio of their CPU times shows
// what the ratio of throughputs would be if the cluster were never the bottleneck.

import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { credentials, Metadata } from "@grpc/grpc-js";
import { GetRequest, KvClient, PutRequest } from "../src/generated/merganser/v1/kv.js";
import { connect } from "../src/index.js";

const KEYSPACE = "typescript-bench";
const KEYS = Array.from({ length: 640 }, (_, number) => Buffer.from(`key-${number}`));
const VALUE = randomBytes(1024);
const WARM_UP_ROUNDS = 3;

type Call = (key: Buffer) => Promise<unknown>;

const { values: flags } = parseArgs({
  options: {
    node: { type: "string", default: (process.env.MERGANSER_NODE ?? "localhost:7401").split(",")[0] },
    tls: { type: "string", default: process.env.MERGANSER_TLS ?? "merganser-data/client" },
    // For each of the four comparisons.
    seconds: { type: "string", default: "5" },
  },
});

function stubCalls(stub: KvClient): Record<string, Call> {
  const prefix = randomBytes(8);
  let sequence = 0n;
  const unary = <Request>(
    method: (request: Request, headers: Metadata, options: object, done: (error: Error | null) => void) => unknown,
    request: Request,
  ): Promise<void> =>
    new Promise((resolve, reject) => {
      const options = { deadline: Date.now() + 3000 };
      method.call(stub, request, new Metadata(), options, (error) => (error ? reject(error) : resolve()));
    });
  return {
    put(key) {
      const requestId = Buffer.concat([prefix], 16);
      requestId.writeBigUInt64BE(++sequence, 8);
      return unary(stub.put, PutRequest.create({ keyspace: KEYSPACE, key, value: VALUE, blind: true, requestId }));
    },
    get: (key) => unary(stub.get, GetRequest.create({ keyspace: KEYSPACE, key })),
  };
}

async function round(call: Call, inFlight: number): Promise<void> {
  const keys = KEYS.values();
  const work = async (): Promise<void> => {
    for (const key of keys) await call(key);
  };
  await Promise.all(Array.from({ length: inFlight }, work));
}

async function compare(name: string, inFlight: number, ...calls: [stubs: Call, client: Call]): Promise<void> {
  const [stubs, client] = calls.map((call) => ({ call, ms: 0, cpu: 0 }));
  let rounds = -WARM_UP_ROUNDS;
  for (; stubs.ms + client.ms < Number(flags.seconds) * 1000; rounds++) {
    for (const side of rounds % 2 ? [stubs, client] : [client, stubs]) {
      const [began, cpuBegan] = [performance.now(), process.cpuUsage()];
      await round(side.call, inFlight);
      if (rounds < 0) continue;
      const { user, system } = process.cpuUsage(cpuBegan);
      side.ms += performance.now() - began;
      side.cpu += user + system;
    }
  }
  const rate = ({ ms }: { ms: number }): string => `${((rounds * KEYS.length * 1000) / ms).toFixed(0).padStart(6)}/s`;
  const ratio = (of: "ms" | "cpu"): string => `${((100 * stubs[of]) / client[of]).toFixed(0).padStart(3)}%`;
  const title = `${name}, ${inFlight} in flight`.padEnd(18);
  console.log(
    `${title} stubs ${rate(stubs)}  client ${rate(client)}  ratio ${ratio("ms")}  by CPU time ${ratio("cpu")}`,
  );
}

const db = await connect(flags.node, { tls: flags.tls });
await db.createKeyspace(KEYSPACE, { policy: "lww", durability: "none" }, { ifAbsent: true });
const keyspace = db.keyspace(KEYSPACE);
const client: Record<string, Call> = {
  put: (key) => keyspace.put(key, VALUE, { blind: true }),
  get: (key) => keyspace.get(key),
};

const [ca, key, cert] = ["ca.crt", "tls.key", "tls.crt"].map((name) => readFileSync(join(flags.tls, name)));
const stub = new KvClient(flags.node, credentials.createSsl(ca, key, cert));
for (const inFlight of [1, 64]) {
  for (const [name, call] of Object.entries(stubCalls(stub))) await compare(name, inFlight, call, client[name]);
}
stub.close();
db.close();
