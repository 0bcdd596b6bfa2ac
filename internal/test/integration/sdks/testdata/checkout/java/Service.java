import com.fasterxml.jackson.databind.ObjectMapper;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Declined;
import io.github.assenttx.ExternalCall;
import io.github.assenttx.Lock;
import io.github.assenttx.Participant;
import io.github.assenttx.Registration;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;

/** The Java service of the checkout. */
public final class Service {
  private static final ObjectMapper MAPPER = new ObjectMapper();
  private static final HttpClient PROVIDER = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  record AddressV1(String city) {}

  record SaleV1(String order, String card, AddressV1 address) {}

  record AddressV2(String city, String zip) {}

  record SaleV2(String order, String card, AddressV2 address, Integer discount) {}

  public static void main(String[] arguments) throws Exception {
    Class<?> sale = System.getenv("VERSION").equals("1") ? SaleV1.class : SaleV2.class;
    HikariDataSource pool = new HikariDataSource();
    pool.setJdbcUrl(System.getenv("JDBC_URL"));
    Participant participant = Participant.builder("java", Database.of(pool))
        .operation("bill", sale, (call, s) -> store(call.db(), "bill", s), Lock.exclusive("orders/{order}"))
        .action("ship", sale, (call, s) -> store(call.db(), "ship", s))
        .undo("ship", sale, (call, s) -> store(call.db(), "unship", s))
        .action("receipt", sale, (call, s) -> store(call.db(), "receipt", s))
        .externalAction("charge", sale, (call, s) -> MAPPER.readTree(post("/charges", s, call)).get("id").asText())
        .externalUndo("charge", sale, (call, s) -> post("/charges/" + call.result(String.class) + "/refund", s, call))
        .build();
    int port = Integer.parseInt(System.getenv("PORT"));
    participant.listen(new InetSocketAddress("127.0.0.1", port), "/assent");
    Registration registration = participant.register(Assent.builder().build(), "http://127.0.0.1:" + port + "/assent");
    Runtime.getRuntime().addShutdownHook(new Thread(registration::close));
    Thread.currentThread().join();
  }

  private static void store(Connection db, String kind, Object sale) throws SQLException, IOException {
    try (PreparedStatement insert = db.prepareStatement("INSERT INTO effect VALUES (?, ?)")) {
      insert.setString(1, kind);
      insert.setString(2, MAPPER.writeValueAsString(sale));
      insert.executeUpdate();
    }
  }

  private static String post(String path, Object sale, ExternalCall call) throws IOException, InterruptedException {
    HttpRequest request = HttpRequest.newBuilder(URI.create(System.getenv("PROVIDER_URL") + path))
        .header("Idempotency-Key", call.idempotencyKey()).POST(HttpRequest.BodyPublishers.ofString(MAPPER.writeValueAsString(sale))).build();
    HttpResponse<String> response = PROVIDER.send(request, HttpResponse.BodyHandlers.ofString());
    return switch (response.statusCode()) {
      case 200 -> response.body();
      case 402 -> throw Declined.withCode("card_declined", "the card was declined");
      default -> throw new IOException("the provider responded with " + response.statusCode());
    };
  }
}
