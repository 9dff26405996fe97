// Reads certificates and access tokens, and makes the credentials of a channel.

import { createPrivateKey, X509Certificate } from "node:crypto";
import { createReadStream, existsSync } from "node:fs";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { checkServerIdentity, createSecureContext, type SecureContext } from "node:tls";
import { type ChannelCredentials, credentials } from "@grpc/grpc-js";
import { InvalidArgument } from "./errors.js";
import type { ConnectOptions, TlsFiles } from "./options.js";

const FILE_BYTES_MAX = 4 << 20;
const HANDSHAKE_MS = 20_000;

export async function readTls(tls: string | TlsFiles): Promise<SecureContext> {
  const files = typeof tls === "string" ? filesIn(tls) : tls;
  if ((files.cert === undefined) !== (files.key === undefined)) {
    throw new InvalidArgument("tls: `cert` and `key` must be given together");
  }
  const isCertificate = (pem: string): unknown => new X509Certificate(pem);
  const ca = await readPem(files.ca, "certificate", isCertificate);
  const cert = files.cert === undefined ? undefined : await readPem(files.cert, "certificate", isCertificate);
  const key =
    files.key === undefined ? undefined : await readPem(files.key, "unencrypted private key", createPrivateKey);
  try {
    return createSecureContext({ ca, cert, key });
  } catch (cause) {
    throw new InvalidArgument(`tls: the certificate cannot be used with this key (${String(cause)})`, { cause });
  }
}

function filesIn(directory: string): TlsFiles {
  const ca = join(directory, "ca.crt");
  const cert = join(directory, "tls.crt");
  return existsSync(cert) ? { ca, cert, key: join(directory, "tls.key") } : { ca };
}

/** Rejects a file that Node.js would treat as empty, which would fail the handshake for a misleading reason. */
async function readPem(source: string | Uint8Array, kind: string, parse: (pem: string) => unknown): Promise<string> {
  // The path would appear in an error message, so it must not be a private key.
  if (typeof source === "string" && source.includes("-----BEGIN")) {
    throw new InvalidArgument("tls: a string is a path; pass PEM data as a Buffer");
  }
  if (typeof source !== "string" && !(source instanceof Uint8Array)) {
    throw new InvalidArgument("tls: each file must be a path or a Uint8Array");
  }
  const pem = typeof source === "string" ? await readText("tls", source) : decodeText(source);
  try {
    parse(pem);
  } catch (cause) {
    const where = typeof source === "string" ? `${source}: ` : "";
    throw new InvalidArgument(`tls: ${where}no ${kind} in PEM format found`, { cause });
  }
  return pem;
}

export async function readToken({ token, tokenFile }: ConnectOptions): Promise<string | undefined> {
  if (token !== undefined && tokenFile !== undefined)
    throw new InvalidArgument("give `token` or `tokenFile`, not both");
  const text = (tokenFile === undefined ? token : await readText("tokenFile", tokenFile))?.trim();
  if (text === undefined || /^[!-~]{1,256}$/.test(text)) return text;
  throw new InvalidArgument(`${tokenFile ?? "token"}: not a valid access token; \`merganser user add\` prints one`);
}

async function readText(option: string, path: string): Promise<string> {
  let bytes: Buffer;
  try {
    bytes = await buffer(createReadStream(path, { end: FILE_BYTES_MAX }));
  } catch (cause) {
    throw new InvalidArgument(`${option}: cannot read ${path} (${String(cause)})`, { cause });
  }
  if (bytes.length > FILE_BYTES_MAX) throw new InvalidArgument(`${option}: ${path} exceeds ${FILE_BYTES_MAX} bytes`);
  return decodeText(bytes);
}

/** Decodes ASCII text as editors save it: in UTF-8 or UTF-16, with byte order marks or CRLF. */
function decodeText(bytes: Uint8Array): string {
  const isLittleEndian = bytes[0] === 0xff || bytes[1] === 0;
  const isBigEndian = bytes[0] === 0xfe || bytes[0] === 0;
  const text = new TextDecoder(isLittleEndian ? "utf-16le" : isBigEndian ? "utf-16be" : "utf-8").decode(bytes);
  return text
    .split("\n")
    .map((line) => `${line.trim()}\n`)
    .join("");
}

/** Returns credentials that verify a node's certificate against `host`. */
export function channelCredentials(tls: SecureContext | undefined, host: string): ChannelCredentials {
  if (!tls) return credentials.createInsecure();
  const secure = credentials.createFromSecureContext(tls, {
    checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate),
  });
  limitHandshakes(secure);
  return secure;
}

/**
 * A paused node accepts a connection and never finishes the handshake. grpc-js would wait on that socket for good,
 * without reconnecting or letting the process exit. Its only access to the socket is this undocumented method.
 */
function limitHandshakes(secure: Partial<ChannelCredentials>): void {
  const createConnector = secure._createSecureConnector?.bind(secure);
  if (!createConnector) return;
  secure._createSecureConnector = (...parameters) => {
    const connector = createConnector(...parameters);
    const connect = connector.connect.bind(connector);
    connector.connect = (socket) =>
      new Promise((resolve, reject) => {
        const timer = setTimeout(reject, HANDSHAKE_MS, new Error("the TLS handshake timed out")).unref();
        connect(socket.unref())
          .finally(() => clearTimeout(timer))
          .then(resolve, reject);
      });
    return connector;
  };
}
