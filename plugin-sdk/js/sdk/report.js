// Holds the report of the running merge, which the host fetches afterwards.

/** @typedef {{ discarded: string[], coincided: string[] }} Report */

/** The host keeps no more paths of a list. */
const PATHS_MAX = 64;

/** @type {Report | null} */
let submitted = null;

/**
 * Says where both sides changed the value. Call it in every `merge`, also with two empty lists: without a
 * report, the host cannot tell whether a change was lost. The empty path is the whole value.
 * @param {string[]} discarded Where one side's change is not in the result.
 * @param {string[]} coincided Where both sides made the same change, and the result has it once.
 * @returns {void}
 */
export function report(discarded, coincided) {
  submitted = { discarded: lowerPaths(discarded), coincided: lowerPaths(coincided) };
}

/**
 * Removes and returns the last report.
 * @returns {Report | null}
 */
export function takeReport() {
  const taken = submitted;
  submitted = null;
  return taken;
}

/** @type {(paths: string[]) => string[]} */
function lowerPaths(paths) {
  if (!Array.isArray(paths)) throw new TypeError("report() takes two arrays of paths");
  return Array.from(paths.slice(0, PATHS_MAX), (path) => String(path).toWellFormed());
}
