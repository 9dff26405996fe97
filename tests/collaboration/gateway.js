// Runs a program of `gateways/` as a process that can be killed.

import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";

const LOG_LENGTH_MAX = 4000;

export class Gateway {
  /** Undefined while the gateway is down. */
  port;
  /** The end of its standard error. */
  log = "";
  #program;
  #store;
  #child;
  #closed;

  /** `store` is the program's argument: the addresses of the nodes, or a database file. */
  constructor(program, store) {
    this.#program = join(import.meta.dirname, "gateways", `${program}.js`);
    this.#store = store;
  }

  get pid() {
    return this.#child.pid;
  }

  async start() {
    this.#child = fork(this.#program, [this.#store], { execArgv: [], stdio: ["ignore", "ignore", "pipe", "ipc"] });
    this.#child.stderr.on("data", (text) => (this.log = (this.log + text).slice(-LOG_LENGTH_MAX)));
    this.#closed = once(this.#child, "close");
    const [message] = await Promise.race([once(this.#child, "message"), this.#closed]);
    assert.ok(message?.port, `the gateway did not start:\n${this.log}`);
    this.port = message.port;
  }

  /** Fails if the gateway had crashed. */
  async kill() {
    this.port = undefined;
    this.#child.kill("SIGKILL");
    const [, signal] = await this.#closed;
    assert.equal(signal, "SIGKILL", `the gateway crashed:\n${this.log}`);
  }
}
