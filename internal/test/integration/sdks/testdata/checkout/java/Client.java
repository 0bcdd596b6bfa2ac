import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.Operation;
import io.github.assenttx.OutcomeUnknownException;
import io.github.assenttx.TxOptions;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executors;

/** The Java client of the checkout. */
public final class Client {
  private static final ObjectMapper MAPPER = new ObjectMapper();
  private static final Assent ASSENT = Assent.builder().failFast(true).build();
  private static final HikariDataSource POOL = new HikariDataSource();

  record Step(String service, String action, Map<String, Object> payload) {
    Operation operation() {
      return action == null ? Operation.of(service, payload) : Operation.action(service, action, payload);
    }
  }

  record Order(String order, String way, List<Step> operations) {}

  record Report(String outcome, String code, String error) {}

  public static void main(String[] arguments) throws IOException {
    POOL.setJdbcUrl(System.getenv("JDBC_URL"));
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT"))), 128);
    server.setExecutor(Executors.newVirtualThreadPerTaskExecutor());
    server.createContext("/health", exchange -> respond(exchange, Map.of()));
    server.createContext("/order", exchange -> respond(exchange, report(MAPPER.readValue(exchange.getRequestBody(), Order.class))));
    server.start();
  }

  private static Report report(Order order) {
    try {
      place(order);
      return new Report("committed", null, null);
    } catch (SQLException | RuntimeException e) {
      String outcome = e instanceof OutcomeUnknownException ? "unknown" : "aborted";
      return new Report(outcome, e instanceof AbortedException aborted ? aborted.code() : null, e.toString());
    }
  }

  private static void place(Order order) throws SQLException {
    TxOptions options = TxOptions.defaults().idempotencyKey(order.order());
    List<Operation> operations = order.operations().stream().map(Step::operation).toList();
    switch (order.way()) {
      case "submit" -> ASSENT.submit(options, operations);
      case "reserve first" -> ASSENT.reserveFirst("shop-db", POOL, options, operations, (db, reserved) -> insert(db, order));
      default -> ASSENT.commit("shop-db", POOL, (db, added) -> {
        added.add(options, operations.toArray(Operation[]::new));
        return insert(db, order);
      });
    }
  }

  private static int insert(Connection db, Order order) throws SQLException {
    try (PreparedStatement insert = db.prepareStatement("INSERT INTO effect VALUES ('order', json_build_object('order', ?::text))")) {
      insert.setString(1, order.order());
      return insert.executeUpdate();
    }
  }

  private static void respond(HttpExchange exchange, Object body) throws IOException {
    try (exchange) {
      byte[] bytes = MAPPER.writeValueAsBytes(body);
      exchange.sendResponseHeaders(200, bytes.length);
      exchange.getResponseBody().write(bytes);
    }
  }
}
