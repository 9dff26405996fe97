// Limits what a slow or vanished WebSocket client can cost a gateway.

/** A client that has not answered a ping by the next one is disconnected. */
const PING_MS = 30_000;
/** A client that has this much unread is disconnected, and catches up when it reconnects. */
const BUFFERED_BYTES_MAX = 16 << 20;

/** What an adapter uses of a `WebSocket` of the `ws` package. */
export interface GatewaySocket {
  readonly OPEN: number;
  readonly readyState: number;
  readonly bufferedAmount: number;
  binaryType: string;
  on(event: "message", listener: (data: unknown) => void): unknown;
  on(event: "close" | "error" | "pong", listener: () => void): unknown;
  send(data: Uint8Array): void;
  ping(): void;
  close(code: number, reason: string): void;
  terminate(): void;
}

export function send(socket: GatewaySocket, message: Uint8Array): void {
  if (socket.bufferedAmount > BUFFERED_BYTES_MAX) socket.terminate();
  else if (socket.readyState === socket.OPEN) socket.send(message);
}

export function keepAlive(socket: GatewaySocket): void {
  let hasAnswered = true;
  const timer = setInterval(() => {
    if (hasAnswered) socket.ping();
    else socket.terminate();
    hasAnswered = false;
  }, PING_MS);
  socket.on("pong", () => (hasAnswered = true));
  socket.on("close", () => clearInterval(timer));
}
