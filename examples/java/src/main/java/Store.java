import com.google.gson.Gson;
import com.google.gson.reflect.TypeToken;
import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import io.grpc.Context;
import io.grpc.Deadline;
import io.grpc.Grpc;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.UnaryOperator;
import merganser.v1.KvGrpc;
import merganser.v1.KvOuterClass.GetRequest;
import merganser.v1.KvOuterClass.Moment;
import merganser.v1.KvOuterClass.NowRequest;
import merganser.v1.KvOuterClass.Problem;
import merganser.v1.KvOuterClass.PutRequest;
import merganser.v1.KvOuterClass.State;

final class Store implements AutoCloseable {
  private static final int ROUNDS_MAX = 100;
  private static final int CALLS_MAX = 5;
  private static final int PAUSE_MS_MAX = 100;
  private static final int TIMEOUT_S = 5;
  private static final int KEEPALIVE_S = 10;
  private static final int CLOCK_AGE_MS_MAX = 10_000;
  private static final Metadata.Key<String> CALL_TIMEOUT_MS =
      Metadata.Key.of("merganser-call-timeout-ms", Metadata.ASCII_STRING_MARSHALLER);

  private final ManagedChannel channel;
  private final long idPrefix = new SecureRandom().nextLong();
  private final AtomicLong idCounter = new AtomicLong();
  private volatile Clock clock;

  /** A reading of one node's clock. The other nodes can convert it. */
  private record Clock(Moment moment, long readAtNs) {
    long ageMs() {
      return TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - readAtNs);
    }

    Moment at(Deadline deadline) {
      long ms = moment.getRunningMs() + ageMs() + deadline.timeRemaining(TimeUnit.MILLISECONDS);
      return moment.toBuilder().setRunningMs(ms).build();
    }
  }

  /** The write may have been applied, so calling update again could apply the change twice. */
  static final class Uncertain extends Exception {
    Uncertain(Exception cause) {
      super(cause);
    }
  }

  Store(String target, Path certificates) throws IOException {
    var tls = TlsChannelCredentials.newBuilder()
        .trustManager(certificates.resolve("ca.crt").toFile())
        .keyManager(certificates.resolve("tls.crt").toFile(), certificates.resolve("tls.key").toFile());
    try (var json = Store.class.getResourceAsStream("/service-config.json")) {
      var reader = new InputStreamReader(json, StandardCharsets.UTF_8);
      var config = new Gson().fromJson(reader, new TypeToken<Map<String, Object>>() {});
      channel = Grpc.newChannelBuilder(target, tls.build())
          .defaultServiceConfig(config)
          .keepAliveTime(KEEPALIVE_S, TimeUnit.SECONDS)
          .keepAliveTimeout(TIMEOUT_S, TimeUnit.SECONDS)
          .build();
    }
  }

  /** Returns a stub for one call. Its header lets the nodes tell how old a retry is. */
  KvGrpc.KvBlockingStub kv() {
    Deadline own = Deadline.after(TIMEOUT_S, TimeUnit.SECONDS);
    Deadline inherited = Context.current().getDeadline();
    Deadline deadline = inherited == null ? own : own.minimum(inherited);
    var headers = new Metadata();
    headers.put(CALL_TIMEOUT_MS, Long.toString(deadline.timeRemaining(TimeUnit.MILLISECONDS)));
    var stub = KvGrpc.newBlockingStub(channel).withDeadline(deadline);
    return stub.withInterceptors(MetadataUtils.newAttachHeadersInterceptor(headers));
  }

  ByteString newRequestId() {
    return ByteString.copyFrom(ByteBuffer.allocate(16).putLong(idPrefix).putLong(idCounter.incrementAndGet()).flip());
  }

  /** Replaces a key's text (null if it is missing). After any exception but Uncertain, nothing was written. */
  void update(String keyspace, String key, UnaryOperator<String> change) throws Uncertain, InterruptedException {
    var get = GetRequest.newBuilder().setKeyspace(keyspace).setKey(ByteString.copyFromUtf8(key)).build();
    for (int round = 0; round < ROUNDS_MAX; round++) {
      Clock known = clock();
      var read = kv().get(get);
      var put = PutRequest.newBuilder().setKeyspace(keyspace).setKey(get.getKey()).setRequestId(newRequestId());
      put.setIfUnchangedSince(read.getContext()).setIfAbsent(read.getContext().isEmpty());
      String old = null;
      if (read.getState() == State.STATE_FOUND) {
        if (read.getSiblingsCount() > 1) throw new IllegalStateException("the key has siblings");
        var found = read.getSiblings(0);
        put.setContentType(found.getContentType()).setExpiresAtMs(found.getExpiresAtMs());
        if (read.getAcceptsBase()) put.setBase(found.getValue());
        old = found.getValue().toStringUtf8();
      }
      if (write(put.setValue(ByteString.copyFromUtf8(change.apply(old))), known)) return;
      Thread.sleep(ThreadLocalRandom.current().nextInt(PAUSE_MS_MAX));
    }
    throw new IllegalStateException("the key kept changing");
  }

  /** Returns false if another write came first. gRPC retries within a call; a further call outlasts a hung node. */
  private boolean write(PutRequest.Builder put, Clock known) throws Uncertain {
    long began = System.nanoTime();
    for (int call = 1; ; call++) {
      try {
        if (call > 1) known = clock();
        var stub = kv();
        // Without `until`, a node that is short of CPU cannot tell a put's age, and refuses it as late.
        stub.put(put.setUntil(known.at(stub.getCallOptions().getDeadline())).build());
        return true;
      } catch (StatusRuntimeException failure) {
        Problem problem = problemOf(failure);
        boolean hasNoEffect =
            call == 1 ? problem.getEffect() == Problem.Effect.EFFECT_NONE : problem.getChanged().getConclusive();
        if (hasNoEffect && problem.hasChanged()) return false;
        // The node whose clock was read may have restarted.
        clock = null;
        if (hasNoEffect) throw failure;
        if (problem.getRetry() == Problem.Retry.RETRY_NO || call == CALLS_MAX) throw new Uncertain(failure);
        put.setRetryOfMsAgo(Math.max(1, TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - began)));
      }
    }
  }

  private Clock clock() {
    Clock known = clock;
    if (known == null || known.ageMs() > CLOCK_AGE_MS_MAX) {
      known = new Clock(kv().now(NowRequest.getDefaultInstance()).getMoment(), System.nanoTime());
      clock = known;
    }
    return known;
  }

  /** Returns the node's report, or an empty one if the failure does not come from a node. */
  static Problem problemOf(StatusRuntimeException failure) {
    var details = StatusProto.fromThrowable(failure).getDetailsList();
    try {
      return details.isEmpty() ? Problem.getDefaultInstance() : details.getFirst().unpack(Problem.class);
    } catch (InvalidProtocolBufferException _) {
      return Problem.getDefaultInstance();
    }
  }

  @Override
  public void close() {
    channel.shutdownNow();
  }
}
