package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.HttpServer;
import io.github.assenttx.Assent;
import io.github.assenttx.Operation;
import io.github.assenttx.Transaction;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentAction;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentJoin;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentTransactional;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.logging.Level;
import java.util.logging.Logger;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.cache.CacheManager;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cache.concurrent.ConcurrentMapCacheManager;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;

/** Tests which problems stop a Spring application, and which are only reported. */
@Timeout(300)
class StartupTest {
  @AutoClose
  private static Servers servers;

  @BeforeAll
  static void startServers() throws Exception {
    servers = new Servers("SELECT 1");
  }

  @EnableTransactionManagement
  static class Plain {
    @Bean
    DataSource source() {
      return servers.database.pool(6);
    }

    @Bean
    JdbcTransactionManager manager(DataSource source) {
      return new JdbcTransactionManager(source);
    }
  }

  private static AnnotationConfigApplicationContext start(Class<?> bean, Map<String, Object> settings) {
    AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    MutablePropertySources sources = context.getEnvironment().getPropertySources();
    sources.addFirst(new MapPropertySource("defaults", Map.of("assent.endpoints", servers.coordinator.url())));
    sources.addFirst(new MapPropertySource("test", settings));
    context.register(AssentAutoConfiguration.class, Plain.class, bean);
    context.refresh();
    return context;
  }

  @Transactional(readOnly = true)
  static class Reader {
    @AssentOperation
    @Transactional(readOnly = true, timeout = 5, noRollbackFor = IllegalArgumentException.class)
    public int balance(Integer account) {
      return 100 * account;
    }

    @AssentAction
    public void withoutAttributes(Integer account) {}
  }

  @Test
  void operationRunsWithAWarningForEachAttributeThatCannotApply() {
    List<String> warnings = new CopyOnWriteArrayList<>();
    Logger log = Logger.getLogger("io.github.assenttx");
    log.setLevel(Level.WARNING);
    log.setFilter(entry -> warnings.add(entry.getMessage()));
    try (var context = start(Reader.class, Map.of("assent.participant.name", "bank", "assent.participant.listen", "127.0.0.1:0"))) {
      Transaction read = context.getBean(Assent.class).submit(TxOptions.defaults().timeout(Duration.ofMinutes(1)),
          List.of(Operation.of("bank", 1)));
      assertEquals("[100]", read.branches().get(0).results().toString());
    } finally {
      log.setFilter(null);
      log.setLevel(null);
    }
    for (String attribute : List.of("readOnly", "noRollbackFor")) {
      assertEquals(1, warnings.stream().filter(warning -> warning.contains(attribute)).count(), warnings::toString);
    }
  }

  @EnableAsync
  static class Background {
    @Async
    @AssentTransactional
    public CompletableFuture<String> run(Supplier<CompletableFuture<String>> work) {
      return work.get();
    }
  }

  @Test
  void asyncMethodCommitsOnlyWithASuccessfulFuture() throws Exception {
    servers.database.query("CREATE TABLE note (text text)");
    try (var context = start(Background.class, Map.of("assent.own", "shop-db"))) {
      Function<CompletableFuture<String>, CompletableFuture<String>> call = result -> context.getBean(Background.class).run(() -> {
        new JdbcTemplate(context.getBean(DataSource.class)).update("INSERT INTO note VALUES (?)", result.state().name());
        return result;
      });
      failure(ExecutionException.class, "sold out", call.apply(CompletableFuture.failedFuture(new IOException("sold out")))::get);
      failure(ExecutionException.class, "completed future", call.apply(new CompletableFuture<>())::get);
      assertEquals("placed", call.apply(CompletableFuture.completedFuture("placed")).get());
      Await.equal(List.of("SUCCESS"), () -> servers.database.query("SELECT text FROM note"));
    }
  }

  @EnableCaching
  static class Caches {
    @Bean
    CacheManager caches() {
      return new ConcurrentMapCacheManager();
    }
  }

  @Import(Caches.class)
  static class CachedJoin {
    @CacheEvict("prices")
    @AssentJoin
    public void reprice() {}
  }

  @Import(Caches.class)
  static class CachedOperation {
    @Cacheable("prices")
    @AssentOperation
    public int reprice(Integer item) {
      return item;
    }
  }

  static class SynchronizedLookup {
    @Cacheable(cacheNames = "prices", sync = true)
    @AssentTransactional
    public int price() {
      return 1;
    }
  }

  @Import({Caches.class, SynchronizedLookup.class})
  static class LookupInsideItsTransaction {}

  @EnableCaching(order = 0)
  @Import(SynchronizedLookup.class)
  static class LookupAroundItsTransaction {
    @Bean
    CacheManager caches() {
      return new ConcurrentMapCacheManager();
    }
  }

  @Import(Caches.class)
  static class IndependentOfTheOutcome {
    @Cacheable("prices")
    @AssentJoin
    @Transactional(readOnly = true)
    public int price() {
      return 1;
    }

    @Cacheable("rates")
    @AssentJoin(sharedLocks = "rates")
    public int rate() {
      return 1;
    }

    @CacheEvict(cacheNames = "prices", beforeInvocation = true)
    @AssentJoin
    public void reprice() {}
  }

  @ParameterizedTest
  @ValueSource(classes = {CachedJoin.class, CachedOperation.class, LookupInsideItsTransaction.class})
  void cacheAnnotationThatCannotAwaitTheOutcomeIsRefused(Class<?> bean) {
    failure(IllegalStateException.class, "CACHE_NEEDS_OUTCOME", () -> start(bean, Map.of("assent.own", "shop-db")).close());
  }

  /** The last bean's application has not enabled caching. */
  @ParameterizedTest
  @ValueSource(classes = {IndependentOfTheOutcome.class, LookupAroundItsTransaction.class, SynchronizedLookup.class})
  void harmlessCacheAnnotationIsAccepted(Class<?> bean) {
    assertDoesNotThrow(() -> start(bean, Map.of("assent.own", "shop-db")).close());
  }

  @ParameterizedTest
  @CsvSource({"management.endpoint.health.show-details, always, UNKNOWN", "management.endpoint.health.group.all.include, *, UNKNOWN",
      "management.health.assent.enabled, true, DOWN", "management.endpoint.health.group.readiness.include, 'db, assent', DOWN"})
  void absentCoordinatorFailsHealthOnlyOnRequest(String setting, String value, String status) throws Exception {
    HttpServer other = Web.listen(0);
    try (var context = start(Object.class, Map.of("assent.endpoints", Web.url(other), setting, value))) {
      // The indicator's type depends on the version of Spring Boot.
      Object health = new SpelExpressionParser().parseExpression("health()").getValue(context.getBean("assentHealthIndicator"));
      assertEquals(status + " {coordinatorReady=false}", health.toString());
    } finally {
      other.stop(0);
    }
  }
}
