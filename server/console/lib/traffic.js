// Derives throughput and latency from two readings of the Prometheus metrics.

/** Cumulative counts: requests by their upper bound in seconds, and by class. @typedef {{at: number, buckets: Map<number, number>, reads: number, writes: number, failed: number}} Reading */
/** Rates per second, and latencies in milliseconds. @typedef {Record<"reads" | "writes" | "failed" | "p50" | "p99", number>} Sample */

/** @type {(text: string, at: number) => Reading} */
export function read(text, at) {
  const reading = { at, buckets: new Map(), reads: 0, writes: 0, failed: 0 };
  for (const [, labels, count] of text.matchAll(/^merganser_request_duration_seconds_bucket\{(.*)\} (\d+)/gm)) {
    const bound = Number(labels.match(/\ble="([^"]+)"/)?.[1].replace("Inf", "Infinity"));
    reading.buckets.set(bound, (reading.buckets.get(bound) ?? 0) + Number(count));
    if (bound !== Infinity) continue;
    reading[/\bkind="(put|patch|delete|apply)"/.test(labels) ? "writes" : "reads"] += Number(count);
    if (!/\boutcome="(ok|refused)"/.test(labels)) reading.failed += Number(count);
  }
  return reading;
}

/** Returns nothing if counts have fallen, as after a restart. @type {(before: Reading, after: Reading) => Sample | undefined} */
export function between(before, after) {
  const buckets = [...after.buckets].map(([bound, count]) => [bound, count - (before.buckets.get(bound) ?? 0)]);
  /** @param {number} share */
  const quantile = (share) => {
    const rank = share * (buckets.at(-1)?.[1] ?? 0);
    if (rank <= 0) return NaN;
    const index = buckets.findIndex(([, count]) => count >= rank);
    const [[low, below], [high, within]] = [buckets[index - 1] ?? [0, 0], buckets[index]];
    return 1000 * (high === Infinity ? low : low + ((high - low) * (rank - below)) / (within - below));
  };
  /** @param {"reads" | "writes" | "failed"} name */
  const rate = (name) => (1000 * (after[name] - before[name])) / (after.at - before.at);
  const sample = {
    reads: rate("reads"),
    writes: rate("writes"),
    failed: rate("failed"),
    p50: quantile(0.5),
    p99: quantile(0.99),
  };
  return Object.values(sample).some((value) => value < 0) ? undefined : sample;
}
