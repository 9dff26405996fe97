// Sends requests with the user's credentials, and turns failures into `Problem`s.

const TIMEOUT_MS = 60_000;

/**
 * @typedef {object} Options
 * @property {Record<string, string | number | boolean | {hex: string} | undefined>} [query]
 * @property {Record<string, string>} [headers]
 * @property {BodyInit} [body]
 * @property {object} [json]
 * @property {string} [node] Under `merganser dev`: the node to ask instead of the selected one.
 * @property {AbortSignal} [signal] Replaces the timeout.
 */

/** Under `merganser dev`: the gateway's session key, and the selected node. */
export const gateway = { key: "", node: "" };

/** The node's message advises a lower quorum, which the console does not offer. @param {Api["NotEnoughReplicas"]} problem */
const shortage = ({ needed, reachable, refilling }) =>
  `Not enough replicas: ${needed} needed, ${reachable} reachable${refilling ? `, ${refilling} being rebuilt` : ""}`;

export class Problem extends Error {
  /** @param {number} status @param {Partial<Api["Error"]>} body */
  constructor(status, { detail = `The request failed with status ${status}`, effect, problem, not_enough_replicas }) {
    const text = not_enough_replicas && !not_enough_replicas.of_voters ? shortage(not_enough_replicas) : detail;
    super(effect === "unknown" ? `${text}. The request may still take effect.` : text);
    this.status = status;
    this.problem = problem;
    this.isUncertain = effect === "unknown";
  }
}

/** Returns the effect of a request whose reply from the node is missing. @param {string} method */
const effectOfLost = (method) => (method === "GET" ? "none" : "unknown");

/** @type {(method: string) => never} */
function lost(method) {
  throw new Problem(0, { detail: "The server is not responding", effect: effectOfLost(method) });
}

/** @type {(error: unknown, ...names: string[]) => boolean} */
export const isProblem = (error, ...names) => error instanceof Problem && names.includes(error.problem ?? "");

/** Whether a request failed because nodes are down or cut off. @param {unknown} error */
export const isOutage = (error) => error instanceof Problem && [0, 502, 503, 504].includes(error.status);

/** @type {(method: string, path: string, options?: Options) => Promise<Response>} */
export async function send(method, path, { query = {}, headers, body, json, node, signal } = {}) {
  const pairs = Object.entries(query).flatMap(([name, value = ""]) => {
    const encoded =
      typeof value === "object" ? encodeURIComponent(value.hex).replace(/../g, "%$&") : encodeURIComponent(value);
    return encoded ? [`${name}=${encoded}`] : [];
  });
  const token = sessionStorage.getItem("token");
  const request = new Request(`../${path}?${pairs.join("&")}`, {
    method,
    headers: {
      ...(token && { authorization: `Bearer ${token}` }),
      ...(gateway.key && { "merganser-dev-key": gateway.key, "merganser-dev-node": node ?? gateway.node }),
      ...(json && { "content-type": "application/json" }),
      ...headers,
    },
    body: json ? JSON.stringify(json) : body,
    signal: signal ?? AbortSignal.timeout(TIMEOUT_MS),
  });
  const response = await fetch(request).catch(() => lost(method));
  if (response.status < 400) return response;
  // A proxy that fails does not say whether the node got the request.
  const effect = response.status < 500 ? "none" : effectOfLost(method);
  throw new Problem(response.status, { effect, ...(await response.json().catch(() => ({}))) });
}

/** @type {<T>(method: string, path: string, options?: Options) => Promise<T>} */
export const call = async (method, path, options) =>
  (await send(method, path, options)).json().catch(() => lost(method));

/**
 * Yields the data of server-sent events. `EventSource` cannot send an access token.
 * @param {Response} response
 */
export async function* events(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", piece; (piece = await reader?.read()) && !piece.done;) {
    const blocks = (rest + piece.value).split("\n\n");
    rest = blocks.pop() ?? "";
    for (const [first, second] of blocks.map((block) => block.split("\n"))) {
      const data = second && JSON.parse(second.slice("data: ".length));
      if (first === "event: problem") throw new Problem(data.status, data);
      if (data) yield data;
    }
  }
}
