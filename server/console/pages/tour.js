// Under `merganser dev`: guides a visitor through a real network partition and the conflict that it causes.

import * as api from "../lib/api.js";
import { Attempts } from "../lib/attempts.js";
import { bytesOf, keyOf } from "../lib/bytes.js";
import { command, dev } from "../lib/dev.js";
import { fill, h } from "../lib/dom.js";
import { Problem } from "../lib/http.js";
import { go, sleep } from "../lib/router.js";
import { form, textField } from "../ui/forms.js";
import { valueView } from "../ui/value.js";
import { badge, button, card, empty, heading, toneOf } from "../ui/widgets.js";
/** @import { Key } from "../lib/bytes.js" */
/** @import { Page } from "../lib/router.js" */

const KEYSPACE = "tour";
const CART = { bread: 1, milk: 1, tea: 2 };
const EDITS = [
  { person: "Ada", cart: { bread: 1, milk: 3 } },
  { person: "Ben", cart: { bread: 1, eggs: 6, milk: 1, tea: 2 } },
];
const STEPS = [
  [
    "Store a cart",
    `Ada and Ben share a shopping cart. Its keyspace, “${KEYSPACE}”, settles conflicts with json-merge.`,
  ],
  ["Partition the network", "Every replica has the cart. Now close the connections between Ada’s node and the others."],
  ["Write on both sides", "Both sides still take writes, with a quorum of one. Save these changes, or make your own."],
  ["Heal and merge", "The replicas now disagree. Reconnect them, and see what becomes of the two carts."],
];
/** @param {string} value */
const asJson = (value) => ({ bytes: bytesOf({ value }), type: "application/json" });

/** @typedef {{person: string, node: string, text: string, isSaved: boolean}} Side */
/** @typedef {{key: Key, context: string, sides: Side[], hasCut: boolean}} Progress */
/** It outlasts the page and a reload, so that the visitor can look around between steps. @type {Progress | null} */
let progress = JSON.parse(sessionStorage.getItem("tour") ?? "null");
addEventListener("pagehide", () => sessionStorage.setItem("tour", JSON.stringify(progress)));

/** The banner and the terminal can heal the network too. */
const isCut = () => Boolean(progress?.hasCut && dev?.partition);

/** Repeats `attempt` while nodes are still reconnecting. @type {<T>(attempt: () => Promise<T>) => Promise<T>} */
async function whenConnected(attempt) {
  for (const deadline = performance.now() + 20_000; ; await sleep(250)) {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof Problem && error.status === 503) || performance.now() > deadline) throw error;
    }
  }
}

async function store() {
  if (dev?.partition) await command("heal");
  if (!(await api.keyspaces()).keyspaces.some(({ name }) => name === KEYSPACE)) {
    // The tour ends at a log entry, and a keyspace that merges at write logs only lossy merges.
    await whenConnected(() => api.createKeyspace(KEYSPACE, { policy: "json-merge", merge: "read", quorums: "strict" }));
  }
  const key = keyOf(KEYSPACE, { key: `cart-${Date.now() % 1_000_000}` });
  const [attempts, options] = [new Attempts(), { headers: { "if-none-match": "*" }, query: { write: "all" } }];
  const { context, acks } = await whenConnected(() => api.put(key, attempts, asJson(JSON.stringify(CART)), options));
  const nodes = acks?.replicas.toSorted() ?? [];
  const sides = EDITS.map(({ person, cart }, index) => ({
    person,
    node: nodes[index],
    text: JSON.stringify(cart, null, 2),
    isSaved: false,
  }));
  progress = { key, context, sides, hasCut: false };
}

/** @type {(key: Key, signal: AbortSignal) => Promise<void>} */
async function heal(key, signal) {
  await command("heal");
  const { resolution } = await whenConnected(() => api.get(key, "all"));
  // A reader does not wait for the log. Equal carts, or carts that the plugin cannot merge, leave no entry.
  let [entry] = (await api.explain(key)).entries;
  for (let tries = 0; !entry && resolution?.kind === "resolved" && tries < 40; tries++) {
    await sleep(250);
    [entry] = (await api.explain(key)).entries;
  }
  if (signal.aborted) return;
  progress = null;
  if (entry) go("resolution", { keyspace: KEYSPACE, id: entry.id, from: "tour" });
  else go("key", key);
}

/** @type {(progress: Progress, index: number, draw: () => void) => HTMLElement} */
function sideView({ key, context, sides }, index, draw) {
  const [side, base] = [sides[index], { value: JSON.stringify(CART) }];
  const editor = textField(`${side.person}’s change`, side.text, 7);
  editor.area.oninput = () => (side.text = editor.get());
  /** @param {Attempts} attempts */
  const save = async (attempts) => {
    const options = { node: side.node, headers: { "merganser-context": context }, query: { write: "one" } };
    await api.put(key, attempts, asJson(side.text), options);
    side.isSaved = true;
    draw();
  };
  const body =
    isCut() && !side.isSaved
      ? h("div", "padded", form(editor.view, `Save ${side.person}’s cart`, save))
      : valueView(side.isSaved ? { value: side.text } : base, base);
  const view = card(`${side.person}, on node ${side.node}`, side.isSaved && badge("saved", "good"), body);
  view.classList.add("toned", toneOf(index + 2));
  return view;
}

/** @type {Page} */
export async function tour(_, signal) {
  const title = heading({
    title: "Try a conflict",
    about: "Four steps on this cluster, with a real network partition.",
  });
  if (!dev || dev.nodes.length < 2 || dev.nodes.some(({ condition }) => condition !== "running")) {
    return [
      title,
      h("div", "card", empty("This needs two or more nodes", "They must all be running, under `merganser dev`.")),
    ];
  }
  const body = h("div", "region");
  let isDrawnCut = false;
  const draw = () => {
    const now = progress;
    isDrawnCut = isCut();
    const step = !now ? 0 : now.sides.every((side) => side.isSaved) ? 3 : isCut() ? 2 : 1;
    const advance = async () => {
      if (now && step === 3) return heal(now.key, signal);
      if (now) await command(`cut ${now.sides[0].node}`).then(() => (now.hasCut = true));
      else await store();
      draw();
    };
    const restart = async () => {
      if (isCut()) await command("heal");
      progress = null;
      draw();
    };
    const steps = STEPS.map(([name], index) =>
      h("li", { class: index < step && "done", "aria-current": index === step && "step" }, name),
    );
    const [label, text] = STEPS[step];
    const wire = h("div", `wire ${isCut() ? "bad" : "good"}`, isCut() ? "partitioned" : "connected");
    fill(
      body,
      h(
        "div",
        "card",
        h("ol", "steps", steps),
        h(
          "div",
          "prompt",
          h("p", { role: "status" }, text),
          now && button("Start over", restart, "quiet"),
          step !== 2 && button(label, advance, "primary"),
        ),
      ),
      now
        ? h("div", "stage", sideView(now, 0, draw), wire, sideView(now, 1, draw))
        : card("The cart", null, valueView({ value: JSON.stringify(CART) })),
    );
    /** @type {HTMLElement | null} */ (body.querySelector(".primary"))?.focus();
  };
  draw();
  // A step that is under way draws its own result.
  addEventListener("devchange", () => isDrawnCut === isCut() || body.querySelector("[aria-busy]") || draw(), {
    signal,
  });
  return [title, body];
}
