import { RejectionKind, reject } from "./errors";

/** Decodes UTF-8, and rejects anything else. A byte order mark stays in the text. */
export function decodeText(bytes: Uint8Array): string {
  // The standard decoder accepts any bytes, but only valid UTF-8 is encoded to the same bytes again.
  const text = String.UTF8.decodeUnsafe(bytes.dataStart, bytes.length);
  const again = encodeText(text);
  if (again.length !== bytes.length || memory.compare(again.dataStart, bytes.dataStart, bytes.length) !== 0) {
    reject(RejectionKind.Malformed, "not UTF-8");
  }
  return text;
}

/** Encodes text as UTF-8. An unpaired surrogate becomes U+FFFD. */
export function encodeText(text: string): Uint8Array {
  return Uint8Array.wrap(String.UTF8.encode(text, false, String.UTF8.ErrorMode.REPLACE));
}
