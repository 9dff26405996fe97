/** Truncated, overlong, a surrogate, above U+10FFFF, a stray continuation, and a missing one. */
export const NOT_UTF8 = ["c3", "c0af", "eda080", "f4908080", "80", "c328"].map((hex) =>
  Buffer.from(hex, "hex"),
);

export const nested = (depth) => "[".repeat(depth) + "]".repeat(depth);
