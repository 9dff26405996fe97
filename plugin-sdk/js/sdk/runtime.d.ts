// What a plugin has beyond the standard library of the language.

/** Its lines go to `merganser plugin logs`. */
declare const console: Record<"debug" | "log" | "info" | "warn" | "error", (...parts: unknown[]) => void>;

declare const TextEncoder: typeof import("./encoding.js").TextEncoder;
declare const TextDecoder: typeof import("./encoding.js").TextDecoder;

/** It gives every call the same numbers. */
declare const crypto: typeof import("./environment.js").crypto;
