import io.grpc.EquivalentAddressGroup;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.NameResolverRegistry;
import io.grpc.StatusOr;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.Arrays;
import java.util.List;

/** Resolves a target such as `nodes://localhost/127.0.0.1:7401,127.0.0.1:7402`. Its host is the certificates' name. */
final class Addresses extends NameResolverProvider {
  private static final int PRIORITY = 1;

  static void register() {
    NameResolverRegistry.getDefaultRegistry().register(new Addresses());
  }

  @Override
  public String getDefaultScheme() {
    return "nodes";
  }

  @Override
  protected boolean isAvailable() {
    return true;
  }

  @Override
  protected int priority() {
    return PRIORITY;
  }

  @Override
  public NameResolver newNameResolver(URI target, NameResolver.Args arguments) {
    List<EquivalentAddressGroup> nodes = Arrays.stream(target.getPath().substring(1).split(","))
        .map(address -> URI.create("//" + address))
        .map(node -> new EquivalentAddressGroup(new InetSocketAddress(node.getHost(), node.getPort())))
        .toList();
    return new NameResolver() {
      @Override
      public String getServiceAuthority() {
        return target.getAuthority();
      }

      @Override
      public void start(Listener2 listener) {
        listener.onResult(ResolutionResult.newBuilder().setAddressesOrError(StatusOr.fromValue(nodes)).build());
      }

      @Override
      public void shutdown() {}
    };
  }
}
