// Tells the person who runs the server about failures. The pages show only what their users can act on.

let lastLine = "";

/** Prints one line, unless it is the same as the last one, as after a retry. */
export function logFailure(subject: string, error: Error): void {
  const line = `${subject}: ${error.message}`;
  if (line !== lastLine) console.error(line);
  lastLine = line;
}
