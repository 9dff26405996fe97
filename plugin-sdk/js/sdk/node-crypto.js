// Stands in for the module "crypto" of Node.js, with only its random numbers.

import { crypto, getRandomValues, randomUUID } from "./environment.js";

/** @type {(size: number) => Uint8Array} */
export function randomBytes(size) {
  const bytes = getRandomValues(new Uint8Array(size));
  // Packages call this method of a Buffer to make an id.
  const toString = (/** @type {string} */ encoding) => {
    if (encoding !== "hex") throw new RangeError('in a plugin, random bytes can be written only as "hex"');
    return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
  };
  return Object.defineProperty(bytes, "toString", { value: toString });
}

export { crypto as webcrypto, getRandomValues, getRandomValues as randomFillSync, randomUUID };

export default { webcrypto: crypto, getRandomValues, randomFillSync: getRandomValues, randomUUID, randomBytes };
