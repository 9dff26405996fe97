import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.util.function.BooleanSupplier;

/** Forwards a client's connection to a node, and can lose that node's replies. */
final class LossyProxy implements AutoCloseable {
  private final ServerSocket listener = new ServerSocket(0, 0, InetAddress.getLoopbackAddress());
  private volatile String node;
  private volatile Socket client;
  private volatile Socket deaf;

  LossyProxy(String node) throws IOException {
    this.node = node;
    inBackground(this::accept);
  }

  String address() {
    return "127.0.0.1:" + listener.getLocalPort();
  }

  /** Drops all further replies on the current connection. */
  void loseReplies() {
    deaf = client;
  }

  /** Breaks the current connection. The next one leads to this node. */
  void moveTo(String next) throws IOException {
    node = next;
    client.close();
  }

  @Override
  public void close() throws IOException {
    listener.close();
  }

  private void accept() throws IOException {
    while (true) {
      Socket accepted = listener.accept();
      client = accepted;
      URI address = URI.create("//" + node);
      var upstream = new Socket(address.getHost(), address.getPort());
      inBackground(() -> copy(accepted, upstream, () -> true));
      inBackground(() -> copy(upstream, accepted, () -> deaf != accepted));
    }
  }

  private static void copy(Socket from, Socket to, BooleanSupplier isDelivered) throws IOException {
    try (from; to) {
      var buffer = new byte[1 << 14];
      for (int bytes; (bytes = from.getInputStream().read(buffer)) >= 0; ) {
        if (isDelivered.getAsBoolean()) to.getOutputStream().write(buffer, 0, bytes);
      }
    }
  }

  private interface SocketTask {
    void run() throws IOException;
  }

  private static void inBackground(SocketTask task) {
    Thread.startVirtualThread(() -> {
      try {
        task.run();
      } catch (IOException _) {
        // Each task ends when its socket is closed.
      }
    });
  }
}
