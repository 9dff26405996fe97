// One person's tab, and the ledger of what they typed. Each edit appends a word that no other edit has.
//
// The page holds an `editor`, whose class is in `pages/`. Besides its methods, it has:
//   name          the document's key; without one in its options, the editor creates a document
//   firstText     the text at the moment when the library first called the document loaded
//   wasRefused    whether the gateway has said that an edit is too large
//   connections   how many sockets have opened
//   closes        the code and time of each closed socket

import { startProxy } from "./proxy.js";
import { PATIENCE_MS } from "./wait.js";

export const wordsOf = (text) => text.split(" ").filter((word) => word !== "");

export class Tab {
  typed = [];
  page;
  proxy;
  #context;
  #options;

  /** Has a browser context of its own, or else tabs would sync through `BroadcastChannel` and hide a broken server. */
  static async create(browser, gateway, options) {
    const tab = new Tab();
    tab.#context = await browser.newContext();
    tab.#context.setDefaultTimeout(PATIENCE_MS);
    tab.proxy = await startProxy(gateway);
    tab.#options = { ...options, url: tab.proxy.url };
    return tab;
  }

  /** Opens the document in a new page, and returns its name without waiting for its content. */
  async open() {
    this.page = await this.#context.newPage();
    await this.page.goto(this.#options.site);
    this.#options.name = await this.page.evaluate(async (options) => {
      globalThis.app = await import("/app.js");
      app.signIn(options);
      globalThis.editor = new app.Editor(options);
      return editor.name;
    }, this.#options);
    return this.#options.name;
  }

  /** Runs a function in the page. */
  run(code, argument) {
    return this.page.evaluate(code, argument);
  }

  /** Waits until a function in the page returns a true value, and returns that. */
  async until(condition, argument) {
    return (await this.page.waitForFunction(condition, argument, { polling: 10 })).jsonValue();
  }

  loaded() {
    return this.until(() => editor.firstText !== undefined);
  }

  text() {
    return this.run(() => editor.text());
  }

  /** Makes `count` separate edits, and returns the last word. */
  async type(count = 1) {
    const words = Array.from({ length: count }, (_, index) => `${this.#options.person}${this.typed.length + index}.`);
    this.typed.push(...words);
    await this.run((words) => {
      for (const word of words) editor.append(`${word} `);
    }, words);
    return words.at(-1);
  }

  /** Returns the words of this tab that its library has reported as saved. */
  async acknowledged() {
    const words = new Set(wordsOf(await this.run(() => editor.acknowledgedText())));
    return this.typed.filter((word) => words.has(word));
  }

  /** Closes the page, and keeps what it has in IndexedDB. */
  async leave() {
    await this.run(() => editor.saveLocally());
    await this.page.close();
  }

  async close() {
    this.proxy.close();
    await this.#context.close();
  }
}
