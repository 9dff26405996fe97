import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.UnaryOperator;

/** The code of docs/how-to/write-an-application-in-other-languages.md. */
final class SafeUpdate {
  private static final int ROUNDS_MAX = 100;
  private static final int ATTEMPTS_MAX = 5;
  private static final int PAUSE_MS = 200;
  private static final Duration TIMEOUT = Duration.ofSeconds(5);
  private static final HttpClient HTTP = HttpClient.newHttpClient();

  /** The write may have been applied, so calling update again could apply the change twice. */
  static final class Uncertain extends Exception {
    Uncertain(Exception cause) {
      super(cause);
    }
  }

  /** Replaces the text at a key's URL (null if it is missing). After an IOException, nothing was written. */
  static void update(String url, UnaryOperator<String> change)
      throws IOException, InterruptedException, Uncertain {
    for (int round = 0; round < ROUNDS_MAX; round++) {
      var read = send(HttpRequest.newBuilder(), url);
      var put = HttpRequest.newBuilder().header("Idempotency-Key", UUID.randomUUID().toString());
      if (read.statusCode() == 200) {
        put.header("If-Match", read.headers().firstValue("ETag").orElseThrow());
        put.PUT(BodyPublishers.ofString(change.apply(read.body())));
      } else if (read.statusCode() == 404) {
        put.header("If-None-Match", "*").PUT(BodyPublishers.ofString(change.apply(null)));
      } else {
        throw new IOException(read.body());
      }
      if (write(put, url)) return;
      Thread.sleep(ThreadLocalRandom.current().nextInt(PAUSE_MS));
    }
    throw new IOException("the key kept changing");
  }

  /** Returns false if another write came first, and this one certainly has no effect. */
  private static boolean write(HttpRequest.Builder put, String url)
      throws IOException, InterruptedException, Uncertain {
    long began = System.nanoTime();
    IOException failure = null;
    for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      Thread.sleep(attempt * PAUSE_MS);
      long age = attempt == 0 ? 0 : Duration.ofNanos(System.nanoTime() - began).toMillis();
      HttpResponse<String> reply;
      try {
        reply = send(put, url + "?retry_of_ms_ago=" + age);
      } catch (IOException noReply) {
        failure = noReply;
        continue;
      }
      if (reply.statusCode() == 200) return true;
      failure = new IOException(reply.body());
      if (reply.statusCode() >= 500) continue;
      if (attempt > 0) break; // This refusal does not rule out that an earlier attempt was applied.
      if (reply.statusCode() == 412) return false;
      throw failure;
    }
    throw new Uncertain(failure);
  }

  private static HttpResponse<String> send(HttpRequest.Builder request, String url)
      throws IOException, InterruptedException {
    return HTTP.send(request.uri(URI.create(url)).timeout(TIMEOUT).build(), BodyHandlers.ofString());
  }
}
