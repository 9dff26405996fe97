import { writeLog } from "./imports";

/** In the order of the WIT cases. */
enum Level {
  Debug,
  Info,
  Warn,
  Error,
}

/** Writes lines for `merganser plugin logs`. */
export class log {
  static debug(message: string): void {
    write(Level.Debug, message);
  }

  static info(message: string): void {
    write(Level.Info, message);
  }

  static warn(message: string): void {
    write(Level.Warn, message);
  }

  /** If the call then traps, the last error is reported with the trap. */
  static error(message: string): void {
    write(Level.Error, message);
  }
}

function write(level: Level, message: string): void {
  const bytes = String.UTF8.encode(message, false, String.UTF8.ErrorMode.REPLACE);
  writeLog(level, changetype<usize>(bytes), bytes.byteLength);
}
