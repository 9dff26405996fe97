import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;

/** Tests SafeUpdate. The argument is the URL of a node that has the empty atomic keyspace "stock". */
final class SafeUpdateTest {
  private static final String KEY = "/v1/keyspaces/stock/keys/tea";
  private static final int UPDATES = 20;
  private static final HttpClient HTTP = HttpClient.newHttpClient();
  private static final AtomicInteger repliesToLose = new AtomicInteger();
  private static String node;

  public static void main(String[] arguments) throws Exception {
    node = arguments[0];
    var writers = Executors.newFixedThreadPool(4);
    var proxy = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    proxy.createContext("/", SafeUpdateTest::forward);
    proxy.start();
    String proxyUrl = "http://127.0.0.1:" + proxy.getAddress().getPort();
    try {
      Callable<Boolean> writer = () -> increment(node);
      for (var result : writers.invokeAll(Collections.nCopies(UPDATES, writer))) {
        check("concurrent updates succeed", result.get());
      }
      check("concurrent updates all count", stored() == UPDATES);

      repliesToLose.set(2);
      check("a retried update succeeds", increment(proxyUrl));
      check("a retried update counts once", stored() == UPDATES + 1);

      repliesToLose.set(Integer.MAX_VALUE);
      check("an unanswered update is uncertain", !increment(proxyUrl));
      check("an uncertain update counts once", stored() == UPDATES + 2);
    } finally {
      writers.shutdown();
      proxy.stop(0);
    }
    System.out.println("passed");
  }

  /** Returns false if the update is uncertain. */
  private static boolean increment(String server) throws Exception {
    try {
      SafeUpdate.update(server + KEY, old -> String.valueOf(old == null ? 1 : Integer.parseInt(old) + 1));
      return true;
    } catch (SafeUpdate.Uncertain uncertain) {
      return false;
    }
  }

  private static int stored() {
    return Integer.parseInt(send(HttpRequest.newBuilder(URI.create(node + KEY))).body());
  }

  /** Passes a request to the node. To lose the reply to a put, it closes the connection. */
  private static void forward(HttpExchange exchange) throws IOException {
    try (exchange) {
      var request = HttpRequest.newBuilder(URI.create(node + exchange.getRequestURI()));
      var body = BodyPublishers.ofByteArray(exchange.getRequestBody().readAllBytes());
      for (String name : List.of("Idempotency-Key", "If-Match", "If-None-Match")) {
        String value = exchange.getRequestHeaders().getFirst(name);
        if (value != null) request.header(name, value);
      }
      var reply = send(request.method(exchange.getRequestMethod(), body));
      if (exchange.getRequestMethod().equals("PUT") && repliesToLose.getAndDecrement() > 0) return;
      reply.headers().firstValue("ETag").ifPresent(tag -> exchange.getResponseHeaders().set("ETag", tag));
      exchange.sendResponseHeaders(reply.statusCode(), 0);
      exchange.getResponseBody().write(reply.body().getBytes());
    }
  }

  private static HttpResponse<String> send(HttpRequest.Builder request) {
    return HTTP.sendAsync(request.build(), BodyHandlers.ofString()).join();
  }

  private static void check(String claim, boolean holds) {
    if (!holds) throw new AssertionError(claim);
  }
}
