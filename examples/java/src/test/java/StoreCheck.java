import com.google.protobuf.ByteString;
import io.grpc.StatusRuntimeException;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import merganser.v1.KvOuterClass.GetRequest;
import merganser.v1.KvOuterClass.Problem;
import merganser.v1.KvOuterClass.PutRequest;
import merganser.v1.KvOuterClass.Quorum;

/**
 * Tests how Java's stubs retry after a lost reply, against the three nodes of `merganser dev` in the working directory.
 *
 * <p>Arguments: ADDRESS,ADDRESS,ADDRESS. The cluster has keyspaces that are named after their policies.
 */
final class StoreCheck {
  private static final Path CERTIFICATES = Path.of("merganser-data/client");
  private static final List<String> CHECKED_POLICIES = List.of("atomic", "siblings", "lww");
  private static final int PATIENCE_S = 120;
  private static final ExecutorService THREADS = Executors.newVirtualThreadPerTaskExecutor();
  private static String[] nodes;
  private static Store store;

  public static void main(String[] arguments) throws Exception {
    nodes = arguments[0].split(",");
    Addresses.register();
    try (var all = connect(arguments[0])) {
      store = all;
      aRetryDoesNotUndoALaterWrite();
      aRetryWithoutAnIdIsUncertain();
      for (String policy : CHECKED_POLICIES) anUpdateWhoseReplyIsLostCountsOnce(policy);
    } finally {
      THREADS.shutdownNow();
    }
    System.out.println("passed");
  }

  private static void aRetryDoesNotUndoALaterWrite() throws Exception {
    Problem problem = overtakenPut("lww", "with-id", store.newRequestId());
    check("the retry succeeds: " + problem, problem == null);
  }

  private static void aRetryWithoutAnIdIsUncertain() throws Exception {
    Problem problem = overtakenPut("lww", "without-id", ByteString.EMPTY);
    check("the put is uncertain: " + problem, problem != null && problem.hasUncertain());
  }

  /** Loses the reply to a put, which another put replaces before gRPC retries. Returns the first put's problem. */
  private static Problem overtakenPut(String keyspace, String key, ByteString id) throws Exception {
    try (var proxy = new LossyProxy(nodes[0]); var lossy = connect(proxy.address())) {
      read(lossy, keyspace, key);
      proxy.loseReplies();
      Future<Problem> first = THREADS.submit(() -> {
        try {
          lossy.kv().put(blindPut(keyspace, key, "first", id));
          return null;
        } catch (StatusRuntimeException failure) {
          return Store.problemOf(failure);
        }
      });
      awaitValue(keyspace, key, "first");
      store.kv().put(blindPut(keyspace, key, "second", store.newRequestId()));
      proxy.moveTo(nodes[1]);
      Problem problem = first.get();
      check("the later write stays", "second".equals(read(store, keyspace, key)));
      return problem;
    }
  }

  private static void anUpdateWhoseReplyIsLostCountsOnce(String keyspace) throws Exception {
    store.update(keyspace, "lost", _ -> "a");
    try (var proxy = new LossyProxy(nodes[0]); var lossy = connect(proxy.address())) {
      Future<?> update = THREADS.submit(() -> {
        lossy.update(keyspace, "lost", old -> {
          proxy.loseReplies();
          return old + "b";
        });
        return null;
      });
      awaitValue(keyspace, "lost", "ab");
      store.update(keyspace, "lost", old -> old + "c");
      proxy.moveTo(nodes[1]);
      update.get();
      check("each update counts once", "abc".equals(read(store, keyspace, "lost")));
    }
  }

  private static Store connect(String addresses) throws Exception {
    return new Store("nodes://localhost/" + addresses, CERTIFICATES);
  }

  private static PutRequest blindPut(String keyspace, String key, String value, ByteString id) {
    var put = PutRequest.newBuilder().setKeyspace(keyspace).setKey(ByteString.copyFromUtf8(key)).setBlind(true);
    put.setWrite(Quorum.newBuilder().setLevel(Quorum.Level.LEVEL_ALL));
    return put.setValue(ByteString.copyFromUtf8(value)).setRequestId(id).build();
  }

  private static String read(Store through, String keyspace, String key) {
    var get = GetRequest.newBuilder().setKeyspace(keyspace).setKey(ByteString.copyFromUtf8(key)).build();
    var siblings = through.kv().get(get).getSiblingsList();
    check("the key has no conflict", siblings.size() <= 1);
    return siblings.isEmpty() ? null : siblings.getFirst().getValue().toStringUtf8();
  }

  private static void awaitValue(String keyspace, String key, String value) {
    long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
    while (!value.equals(read(store, keyspace, key))) check(value + " arrives", System.nanoTime() < deadline);
  }

  private static void check(String claim, boolean holds) {
    if (!holds) throw new AssertionError(claim);
  }
}
