// The part of `console` that a plugin has. Its lines go to `merganser plugin logs`.

interface Console {
  debug(...parts: unknown[]): void;
  log(...parts: unknown[]): void;
  info(...parts: unknown[]): void;
  warn(...parts: unknown[]): void;
  error(...parts: unknown[]): void;
}

// eslint-disable-next-line no-var -- only `var` can be declared again, as @types/node does
declare var console: Console;
