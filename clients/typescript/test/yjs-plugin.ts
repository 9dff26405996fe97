// Calls the committed module of the `yjs` plugin directly, through the canonical ABI of `plugin.wit`.

import { readFileSync } from "node:fs";
import { join } from "node:path";

// TypeScript declares WebAssembly only together with the DOM.
declare const WebAssembly: {
  Module: new (bytes: Uint8Array) => object;
  Instance: new (module: object, imports: object) => { exports: unknown };
};
type Exports = { memory: { buffer: ArrayBuffer } } & Record<string, (...words: number[]) => number>;

const ARTIFACTS = join(import.meta.dirname, "../../../../plugins/artifacts");
const MODULE = compile("yjs.wasm");
const IMPORTS = { "merganser:plugin/log@1.0.0": { write() {} } };

export function compile(artifact: string): object {
  return new WebAssembly.Module(readFileSync(join(ARTIFACTS, artifact)));
}

/** The plugin refused its input. */
export class Rejection extends Error {}

/** One call, in an instance of its own, as on a node. */
class Call {
  readonly #exports: Exports;

  constructor(module = MODULE) {
    this.#exports = new WebAssembly.Instance(module, IMPORTS).exports as Exports;
  }

  /** Copies bytes into the instance, and returns their address and length. */
  list(bytes: Uint8Array): [number, number] {
    const address = this.#exports.cabi_realloc(0, 0, 8, Math.max(1, bytes.length));
    new Uint8Array(this.#exports.memory.buffer).set(bytes, address);
    return [address, bytes.length];
  }

  /** Copies 32-bit words into the instance, and returns their address. */
  record(words: number[]): number {
    return this.list(new Uint8Array(Uint32Array.from(words).buffer))[0];
  }

  keyInfo(config: string): number[] {
    return ["notes", "key", config].flatMap((text) => this.list(Buffer.from(text)));
  }

  /** Calls a function that returns bytes or a rejection. */
  run(name: string, ...words: number[]): Buffer {
    const address = this.#exports[`merganser:plugin/${name}`](...words);
    const memory = Buffer.from(this.#exports.memory.buffer);
    const listAt = (offset: number): Buffer => {
      const start = memory.readUInt32LE(address + offset);
      return Buffer.from(memory.subarray(start, start + memory.readUInt32LE(address + offset + 4)));
    };
    if (memory[address] !== 0) throw new Rejection(String(listAt(8)));
    return listAt(4);
  }
}

export function merge(states: Uint8Array[], config = ""): Buffer {
  const call = new Call();
  const lists = call.record(states.flatMap((state) => call.list(state)));
  return call.run("merge@1.0.0#merge", ...call.keyInfo(config), lists, states.length);
}

export function apply(state: Uint8Array | undefined, update: Uint8Array, config = "", module = MODULE): Buffer {
  const call = new Call(module);
  const option = state ? [1, ...call.list(state)] : [0, 0, 0];
  const padding = 0;
  const dotPreviousAndStamp = Array<number>(10).fill(0);
  const [id, seen] = [call.list(Buffer.from("id")), [0, 0, 0, padding]];
  const operation = [...call.list(update), ...dotPreviousAndStamp, ...id, ...seen];
  return call.run("operations@1.0.0#apply", call.record([...call.keyInfo(config), ...option, padding, ...operation]));
}

export function query(state: Uint8Array, path: string): Buffer {
  const call = new Call();
  return call.run("operations@1.0.0#query", ...call.keyInfo(""), ...call.list(state), ...call.list(Buffer.from(path)));
}
