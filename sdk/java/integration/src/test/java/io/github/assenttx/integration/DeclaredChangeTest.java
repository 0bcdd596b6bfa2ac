package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Database;
import io.github.assenttx.Listener;
import io.github.assenttx.Operation;
import io.github.assenttx.Participant;
import io.github.assenttx.Registration;
import io.github.assenttx.TxOptions;
import io.github.assenttx.integration.LocalCommitTest.Purchase;
import io.github.assenttx.integration.LocalCommitTest.Receipt;
import io.github.assenttx.spring.LocalCommits;
import jakarta.persistence.EntityManager;
import jakarta.persistence.PersistenceContext;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.transaction.annotation.Transactional;

/** Runs the guide's first example, whose bank is an agent with the guide's operations file. */
@Timeout(300)
class DeclaredChangeTest {
  @EnableAutoConfiguration
  static class Checkout {
    private final LocalCommits commits;
    @PersistenceContext
    private EntityManager entities;

    Checkout(LocalCommits commits) {
      this.commits = commits;
    }

    @Transactional(rollbackFor = Exception.class)
    public void place(long id, int account, long price) {
      entities.persist(new Purchase(id, price));
      commits.add(TxOptions.defaults().idempotencyKey("purchase/" + id),
          Operation.of("bank", Map.of("op", "debit", "account", account, "amount", price)),
          Operation.action("mail", "receipt", new Receipt(id)).afterCommit());
    }
  }

  @Test
  @SuppressWarnings("try") // the registration is only closed
  void firstExampleOfTheGuideIsPaidOrRefused(@TempDir Path directory) throws Exception {
    try (Servers servers = new Servers("CREATE TABLE purchase (id bigint PRIMARY KEY, price bigint, charge text)")) {
      Postgres bank = servers.createDatabase("CREATE TABLE account (id int PRIMARY KEY, balance int); INSERT INTO account VALUES (1, 100)");
      Postgres mail = servers.createDatabase("CREATE TABLE receipt (id bigint)");
      String operations = Files.readString(Path.of("../../../docs/guides/sdks.md")).split("```yaml\n")[1].split("```")[0];
      try (AutoCloseable agent = startBank(servers.coordinator.url(), bank, operations, directory);
          HikariDataSource pool = mail.pool(4)) {
        Participant receipts = Participant.builder("mail", Database.of(pool))
            .action("receipt", Receipt.class, (call, sent) -> Postgres.update(call.db(), "INSERT INTO receipt VALUES (?)", sent.order()))
            .build();
        try (Listener listener = receipts.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
            Registration registration = receipts.register(servers.coordinator.client().build(), listener.url());
            ConfigurableApplicationContext shop = startShop(servers)) {
          Await.equal(List.of(200, 200), () -> List.of(status(servers, "bank"), status(servers, "mail")));
          Checkout checkout = shop.getBean(Checkout.class);
          checkout.place(1, 1, 70);
          assertEquals("insufficient", assertThrows(AbortedException.class, () -> checkout.place(2, 1, 70)).code());
          assertEquals(List.of("1"), servers.database.query("SELECT id FROM purchase"));
          assertEquals(List.of("30"), bank.query("SELECT balance FROM account"));
          Await.equal(List.of("1"), () -> mail.query("SELECT id FROM receipt"));
        }
      }
    }
  }

  static AutoCloseable startBank(String coordinator, Postgres bank, String operations, Path directory) throws Exception {
    Path file = Files.writeString(directory.resolve("bank.yaml"), operations);
    ProcessBuilder builder = new ProcessBuilder(System.getenv("ASSENT_BIN"), "agent", "postgres", "--service", "bank",
        "--coordinator", coordinator, "--operations", file.toString(), "--log-level", "error");
    builder.environment().keySet().removeIf(name -> name.startsWith("ASSENT_"));
    builder.environment().put("ASSENT_AGENT_DSN", bank.uri().toString());
    Process agent = builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
    return () -> agent.destroyForcibly().waitFor();
  }

  private static ConfigurableApplicationContext startShop(Servers servers) {
    return new SpringApplicationBuilder(Checkout.class).bannerMode(Banner.Mode.OFF).web(WebApplicationType.NONE)
        .properties("logging.level.root=error", "spring.flyway.enabled=false", "spring.datasource.url=" + servers.database.jdbcUrl(),
            "assent.endpoints=" + servers.coordinator.url(), "assent.decided-by=shop-db").run();
  }

  static int status(Servers servers, String service) throws Exception {
    HttpRequest request = HttpRequest.newBuilder(URI.create(servers.coordinator.url() + "/v1/services/" + service)).build();
    return HttpClient.newHttpClient().send(request, BodyHandlers.discarding()).statusCode();
  }
}
