import com.google.gson.Gson;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.grpc.StatusRuntimeException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import merganser.v1.KvOuterClass.Problem;

/** The recipe's driver for the conformance suite. It reads one `connect`, and then `document_edit`s that add 1. */
final class Driver {
  private static final Gson GSON = new Gson();
  private static final Map<String, Object> OK = Map.of("ok", Map.of());

  private record Connect(List<String> addresses, String tls) {}

  private record Edit(String keyspace, String key, String field) {}

  public static void main(String[] arguments) throws Exception {
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    Connect connect = GSON.fromJson(input.readLine(), Connect.class);
    if (connect == null) return;
    Addresses.register();
    try (var store = new Store("nodes://localhost/" + String.join(",", connect.addresses()), Path.of(connect.tls()))) {
      System.out.println(GSON.toJson(OK));
      for (String line; (line = input.readLine()) != null; ) {
        System.out.println(GSON.toJson(perform(store, GSON.fromJson(line, Edit.class))));
      }
    }
  }

  private static Map<String, Object> perform(Store store, Edit edit) throws InterruptedException {
    try {
      store.update(edit.keyspace(), edit.key(), old -> incremented(old, edit.field()));
      return OK;
    } catch (Store.Uncertain failure) {
      return error("uncertain", failure);
    } catch (StatusRuntimeException failure) {
      Problem.DetailCase detail = Store.problemOf(failure).getDetailCase();
      boolean hasDetail = detail != Problem.DetailCase.DETAIL_NOT_SET;
      return error(hasDetail ? detail.name().toLowerCase(Locale.ROOT) : "unavailable", failure);
    } catch (IllegalStateException failure) {
      return error("untyped", failure);
    }
  }

  private static String incremented(String old, String field) {
    JsonObject document = old == null ? new JsonObject() : JsonParser.parseString(old).getAsJsonObject();
    document.addProperty(field, document.has(field) ? document.get(field).getAsLong() + 1 : 1);
    return document.toString();
  }

  private static Map<String, Object> error(String code, Exception failure) {
    return Map.of("error", code, "message", failure.toString());
  }
}
