// Calls a compiled project through the canonical ABI, with the arguments and results of the JavaScript SDK.

import { readFileSync } from "node:fs";

const PLUGIN = "merganser:plugin/plugin@1.0.0";
const KINDS = ["malformed", "unsupported-version", "too-large", "forbidden"];
const LEVELS = ["debug", "info", "warn", "error"];

class Instance {
  constructor(module, lines) {
    const write = (level, at, length) =>
      lines.push(`${LEVELS[level]}: ${this.memory.toString("utf8", at, at + length)}`);
    this.exports = new WebAssembly.Instance(module, { "merganser:plugin/log@1.0.0": { write } }).exports;
    this.exports._initialize();
  }

  get memory() {
    return Buffer.from(this.exports.memory.buffer);
  }

  /** Copies bytes into the instance, and returns their pointer and length. */
  lower(value) {
    const bytes = Buffer.from(value);
    const at = this.exports.cabi_realloc(0, 0, 8, bytes.length);
    bytes.copy(this.memory, at);
    return [at, bytes.length];
  }

  /** Stores 32-bit words, and returns their pointer. */
  words(words) {
    return this.lower(Uint32Array.from(words).buffer)[0];
  }

  option(value) {
    return value === null ? [0, 0, 0] : [1, ...this.lower(value)];
  }

  key({ keyspace, key, config }) {
    return [keyspace, key, config].flatMap((part) => this.lower(part));
  }

  base({ kind, value, contentType }) {
    return [["value", "none", "lost"].indexOf(kind), ...this.lower(value ?? ""), ...this.option(contentType)];
  }

  sibling({ dots, at, value, contentType }) {
    const wide = (number) => [...new Uint32Array(BigUint64Array.of(number).buffer)];
    const list = this.words(dots.flatMap(({ actor, counter }) => [...wide(actor), ...wide(counter)]));
    const content = [Number(value === null), ...this.lower(value ?? "")];
    return [list, dots.length, ...wide(at.millis), at.logical, 0, ...content, ...this.option(contentType)];
  }

  text(at) {
    const start = this.memory.readUInt32LE(at);
    return this.memory.toString("utf8", start, start + this.memory.readUInt32LE(at + 4));
  }

  describe() {
    const at = this.exports[`${PLUGIN}#describe`]();
    const budget = this.memory.readUInt32LE(at + 24);
    return { name: this.text(at), version: this.text(at + 8), summary: this.text(at + 16), budget };
  }

  generate(seed) {
    const at = this.exports[`${PLUGIN}#generate`](...this.lower(seed));
    return this.memory[at] ? this.text(at + 4) : null;
  }

  validate(key, value) {
    const at = this.exports[`${PLUGIN}#validate`](...this.key(key), ...this.lower(value));
    if (this.memory[at])
      throw Object.assign(new Error(this.text(at + 8)), { kind: KINDS[this.memory[at + 4]] });
  }

  merge(key, base, left, right) {
    const at = this.words([
      ...this.key(key),
      ...this.base(base),
      ...this.sibling(left),
      ...this.sibling(right),
    ]);
    return this.verdict(this.exports["merganser:three-way/merge@1.0.0#merge"](at));
  }

  resolve(key, siblings) {
    const list = this.words(siblings.flatMap((sibling) => this.sibling(sibling)));
    return this.verdict(
      this.exports["merganser:plugin/resolve@1.0.0#resolve"](...this.key(key), list, siblings.length),
    );
  }

  takeReport() {
    const at = this.exports["merganser:report/reporting@1.0.0#take-report"]();
    const paths = (list) =>
      Array.from({ length: this.memory.readUInt32LE(list + 4) }, (_, index) =>
        this.text(this.memory.readUInt32LE(list) + 8 * index),
      );
    return this.memory[at] ? { discarded: paths(at + 4), coincided: paths(at + 12) } : null;
  }

  verdict(at) {
    if (this.memory[at] === 1) return { kind: "delete" };
    if (this.memory[at] === 2) return { kind: "unresolved", reason: this.text(at + 4) };
    return {
      kind: "keep",
      value: this.text(at + 4),
      contentType: this.memory[at + 12] ? this.text(at + 16) : null,
    };
  }
}

/** Returns the project's functions, each of which runs in a fresh instance, and the `lines` that they log. */
export function load(project) {
  const module = new WebAssembly.Module(readFileSync(`${project}/target/unprepared.wasm`));
  let instance;
  const plugin = { lines: [], takeReport: () => instance.takeReport() };
  for (const name of ["describe", "generate", "validate", "merge", "resolve"]) {
    plugin[name] = (...values) => {
      instance = new Instance(module, plugin.lines);
      return instance[name](...values);
    };
  }
  return plugin;
}
