package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Listener;
import io.github.assenttx.Operation;
import io.github.assenttx.Participant;
import io.github.assenttx.Refusal;
import io.github.assenttx.Registration;
import io.github.assenttx.spring.LocalCommits;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.cache.CacheManager;
import org.springframework.cache.annotation.CachePut;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cache.concurrent.ConcurrentMapCacheManager;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Transactional;

/** Runs the guide's application with a cache and two tenants. */
@Timeout(300)
class TenantsTest {
  @EnableAutoConfiguration
  @EnableCaching
  @Import(Catalog.class)
  static class Application {
    @Bean
    CacheManager caches() {
      return new ConcurrentMapCacheManager();
    }
  }

  static class Catalog {
    private final JdbcTemplate jdbc;
    private final LocalCommits commits;

    Catalog(JdbcTemplate jdbc, LocalCommits commits) {
      this.jdbc = jdbc;
      this.commits = commits;
    }

    @CachePut(cacheNames = "prices", key = "#tenant + '/' + #item")
    @Transactional(rollbackFor = Exception.class)
    public long reprice(String tenant, String item, long price) {
      jdbc.queryForObject("SELECT set_config('search_path', quote_ident(?) || ', public', true)", String.class, tenant);
      jdbc.update("UPDATE item SET price = ? WHERE name = ?", price, item);
      commits.add(Operation.of("bank", Map.of("op", "debit", "account", 1, "amount", 1)));
      return price;
    }
  }

  @Test
  void eachTenantKeepsItsRowsAndTheCacheFollowsTheOutcome() throws Exception {
    String schema = "CREATE SCHEMA %1$s; CREATE TABLE %1$s.item AS SELECT 'lamp' AS name, 10 AS price;";
    AtomicInteger balance = new AtomicInteger(2);
    try (Servers servers = new Servers(schema.formatted("acme") + schema.formatted("globex"));
        HikariDataSource bankPool = servers.createDatabase("SELECT 1").pool(3); Database bankData = Database.of(bankPool);
        ConfigurableApplicationContext context = new SpringApplicationBuilder(Application.class).web(WebApplicationType.NONE)
            .bannerMode(Banner.Mode.OFF).properties(WebService.WITHOUT_JPA, "logging.level.root=error", "spring.flyway.enabled=false",
                "spring.datasource.url=" + servers.database.jdbcUrl(), "assent.endpoints=" + servers.coordinator.url(),
                "spring.data.jpa.repositories.enabled=false", "assent.decided-by=shop-db", "assent.fail-fast=true").run()) {
      Participant bank = Participant.builder("bank", bankData).operation("debit", Object.class, (call, debit) -> {
        if (balance.getAndDecrement() <= 0) {
          throw new Refusal("insufficient funds");
        }
      }).build();
      try (Listener listener = bank.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
          Registration registration = bank.register(context.getBean(Assent.class), listener.url())) {
        Catalog catalog = context.getBean(Catalog.class);
        catalog.reprice("acme", "lamp", 11);
        catalog.reprice("globex", "lamp", 12);
        assertThrows(AbortedException.class, () -> catalog.reprice("acme", "lamp", 13));
      }
      assertEquals(List.of("11,12"), servers.database.query("SELECT a.price || ',' || g.price FROM acme.item a, globex.item g"));
      assertEquals(Map.of("acme/lamp", 11L, "globex/lamp", 12L), context.getBean(CacheManager.class).getCache("prices").getNativeCache());
    }
  }
}
