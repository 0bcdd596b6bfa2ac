package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.Lock;
import io.github.assenttx.NoTransactionException;
import io.github.assenttx.Refusal;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentAction;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentJoin;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentTransactional;
import io.github.assenttx.spring.ReserveFirstTemplate;
import jakarta.persistence.AttributeConverter;
import jakarta.persistence.Convert;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.Id;
import jakarta.persistence.LockModeType;
import jakarta.persistence.Table;
import jakarta.persistence.Version;
import java.io.IOException;
import java.lang.reflect.Proxy;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.apache.ibatis.cache.impl.PerpetualCache;
import org.apache.ibatis.mapping.Environment;
import org.apache.ibatis.session.Configuration;
import org.apache.ibatis.session.SqlSessionFactory;
import org.apache.ibatis.session.SqlSessionFactoryBuilder;
import org.apache.ibatis.transaction.jdbc.JdbcTransactionFactory;
import org.hibernate.cache.spi.RegionFactory;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Primary;
import org.springframework.core.env.MapPropertySource;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.scheduling.annotation.Async;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.ResourceHolderSynchronization;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Tests the annotations in an application with JPA, Spring Security and signed calls. */
class SpringTest {
  private static final HttpClient HTTP = HttpClient.newHttpClient();
  private static final List<String> EVENTS = new CopyOnWriteArrayList<>();

  private static Servers servers;
  private static ConfigurableApplicationContext context;
  private static Shop shop;
  private static EntityManager entities;

  record Note(String marker, boolean refuse) {}

  /** Hibernate updates this at every flush, because the type of its converted attribute has no {@code equals}. */
  @Entity
  @Table(name = "conformance_effect")
  static class AlwaysDirty {
    @Id
    long id = -1;
    @Convert(converter = TextConverter.class)
    Text marker = new Text("dirty");
    int amount = 1;
  }

  @Entity(name = "offer")
  static class Offer {
    @Id
    String id;
    @Version
    int version;
  }

  static class Text {
    String value;

    Text(String value) {
      this.value = value;
    }
  }

  static class TextConverter implements AttributeConverter<Text, String> {
    @Override
    public String convertToDatabaseColumn(Text text) {
      return text.value;
    }

    @Override
    public Text convertToEntityAttribute(String column) {
      return new Text(column);
    }
  }

  @EnableAutoConfiguration
  @Import(Shop.class)
  static class Application {
    @Bean
    SecurityFilterChain security(HttpSecurity http) throws Exception {
      return http.authorizeHttpRequests(r -> r.requestMatchers("/join/*", "/error").permitAll().anyRequest().denyAll()).build();
    }
  }

  @RestController
  static class Shop {
    private final AtomicInteger conflicts = new AtomicInteger();

    @AssentTransactional(locks = "effects/#{#marker}", labels = "marker=#{#marker}")
    @Transactional
    public String place(String marker, Executable rest) throws Throwable {
      entities.persist(new Effect(marker, 1));
      rest.execute();
      return Tx.current().id();
    }

    @AssentTransactional(own = false)
    public String id() {
      return Tx.current().id();
    }

    public void callOnThis() {
      id();
    }

    @AssentJoin(locks = "effects/#{#marker}")
    @GetMapping("/join/{marker}")
    public void join(@PathVariable String marker) {
      entities.persist(new Effect(marker, 1));
      if (marker.equals("hooked")) {
        context.publishEvent(new Note(marker, false));
      }
    }

    @AssentOperation
    public void record(Note note) {
      context.getBean(JdbcTemplate.class).update("INSERT INTO conformance_effect (marker, amount) VALUES (?, 10)", note.marker());
      if (note.marker().equals("claimed")) {
        entities.find(Offer.class, note.marker(), LockModeType.OPTIMISTIC_FORCE_INCREMENT);
      }
      boolean conflict = note.marker().equals("retried") && conflicts.getAndIncrement() == 0;
      if (note.refuse() || conflict) {
        throw new Refusal("no", conflict);
      }
    }

    @AssentAction
    public void sendMail(Note note) {
      entities.persist(new Effect(note.marker(), 100));
    }

    @TransactionalEventListener
    public void committed(Note note) {
      EVENTS.add(note.marker());
    }
  }

  @BeforeAll
  static void start(@TempDir Path directory) throws Exception {
    Path cluster = secret(directory.resolve("cluster"), "secure", "signing-key");
    Path key = secret(directory.resolve("bank"), "service", "key", "bank", "--signing-keys", cluster.toString());
    servers = new Servers("CREATE TABLE conformance_effect (id bigserial PRIMARY KEY, marker text, amount int);"
        + "CREATE TABLE offer (id text PRIMARY KEY, version int DEFAULT 0)", "--signing-keys", cluster.toString());
    context = new SpringApplicationBuilder(Application.class).bannerMode(Banner.Mode.OFF).properties("logging.level.root=error",
        "server.address=127.0.0.1", "server.port=0", "server.servlet.context-path=/app", "spring.datasource.hikari.minimum-idle=1",
        "spring.datasource.url=" + servers.database.jdbcUrl(), "assent.endpoints=" + servers.coordinator.url(), "assent.own=shop-db",
        "spring.flyway.enabled=false", "assent.participant.name=bank", "assent.participant.key-file=" + key).run();
    shop = context.getBean(Shop.class);
    entities = context.getBean(EntityManager.class);
  }

  private static Path secret(Path file, String... arguments) throws Exception {
    Files.createFile(file, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")));
    List<String> command = Stream.concat(Stream.of(System.getenv("ASSENT_BIN")), Stream.of(arguments)).toList();
    assertEquals(0, new ProcessBuilder(command).redirectOutput(file.toFile()).start().waitFor());
    return file;
  }

  @AfterAll
  static void stop() throws SQLException {
    if (context != null) {
      context.close();
    }
    servers.close();
  }

  private static String sum(String marker) throws SQLException {
    return Effects.sum(context.getBean(DataSource.class), marker);
  }

  private static int get(String path, Map<String, String> headers) throws Exception {
    return send(path, headers).statusCode();
  }

  private static HttpResponse<Void> send(String path, Map<String, String> headers) throws Exception {
    HttpRequest.Builder request =
        HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + context.getEnvironment().getProperty("local.server.port") + "/app" + path));
    headers.forEach(request::header);
    return HTTP.send(request.build(), HttpResponse.BodyHandlers.discarding());
  }

  @Test
  void callFailsTheBranchOnlyIfItWritesAndItsInnerTransactionRollsBack() throws Exception {
    Postgres depot = servers.createDatabase("SELECT 1");
    servers.coordinator.startAgent("depot", depot.uri().toString());
    Assent assent = context.getBean(Assent.class);
    var inner = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
    inner.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
    try (HikariDataSource pool = depot.pool(3)) {
      var calls = new CallsInSavepoints(assent, servers.coordinator.client().own("depot", Database.of(pool)).build());
      failure(AssentException.class, "STEP_IN_INNER_TRANSACTION", () -> assent.run(tx -> inner.executeWithoutResult(status -> {
        calls.write(tx);
        status.setRollbackOnly();
      })));
      assent.run(tx -> {
        inner.executeWithoutResult(_ -> calls.write(tx));
        inner.executeWithoutResult(status -> {
          tx.headers();
          status.setRollbackOnly();
        });
      });
    }
  }

  @Test
  void commitsEveryBranchAndRunsHooksAfterwards() throws Throwable {
    String id = shop.place("placed", () -> {
      Tx.current().defer("bank", new Note("placed", false));
      Tx.current().afterCommit("bank", "send-mail", new Note("placed", false));
      context.publishEvent(new Note("placed", false));
    });
    assertTrue(EVENTS.contains("placed"));
    assertEquals(Map.of("marker", "placed"), context.getBean(Assent.class).get(id).labels());
    Await.equal("111", () -> sum("placed"));
  }

  @Test
  void methodMayHaveNoOwnBranch() {
    assertEquals(List.of(), context.getBean(Assent.class).get(shop.id()).branches());
  }

  @Test
  void hooksLearnOfTheCommitAlthoughTheLastFlushFails() throws Throwable {
    List<Integer> outcomes = new ArrayList<>();
    shop.place("dirty", () -> {
      entities.persist(new AlwaysDirty());
      context.publishEvent(new Note("dirty", false));
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void afterCommit() {
          EVENTS.add("dirty hook");
        }

        @Override
        public void afterCompletion(int outcome) {
          outcomes.add(outcome);
        }
      });
    });
    Await.equal("2", () -> sum("dirty"));
    assertEquals(List.of(TransactionSynchronization.STATUS_COMMITTED), outcomes);
    assertEquals(List.of("dirty", "dirty hook"), EVENTS.stream().filter(event -> event.startsWith("dirty")).sorted().toList());
  }

  @Test
  void failingHookDoesNotHideTheCommit() throws Throwable {
    AtomicInteger calls = new AtomicInteger();
    shop.place("broken", () -> IntStream.range(0, 2).forEach(i ->
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            calls.incrementAndGet();
            throw new NoClassDefFoundError("a mail library");
          }
        })));
    assertEquals(2, calls.get());
    Await.equal("1", () -> sum("broken"));
  }

  @Test
  void joinRejectsResourcesThatCommitAfterIt() {
    ResourceHolderSupport holder = new ResourceHolderSupport() {};
    Assent callee = context.getBean(Assent.class);
    Consumer<TransactionSynchronization> join = hook -> servers.coordinator.client().build().run(caller ->
        CompletableFuture.runAsync(() -> callee.join(caller.headers()::get, TxOptions.defaults(), tx -> {
          TransactionSynchronizationManager.bindResource(holder, holder);
          TransactionSynchronizationManager.registerSynchronization(hook);
          return true;
        })).join());
    join.accept(new ResourceHolderSynchronization<>(holder, holder) {});
    // Transacted JMS sessions commit in the first way, and RabbitMQ channels in the second.
    failure(CompletionException.class, "would never run", () -> join.accept(new ResourceHolderSynchronization<>(holder, holder) {
      @Override
      protected void processResourceAfterCommit(ResourceHolderSupport resource) {}
    }));
    failure(CompletionException.class, "would never run", () -> join.accept(new ResourceHolderSynchronization<>(holder, holder) {
      @Override
      public void afterCompletion(int outcome) {}
    }));
  }

  @ParameterizedTest
  @EnumSource(names = {"OPTIMISTIC", "OPTIMISTIC_FORCE_INCREMENT"})
  void conflictUnderAnOptimisticLockAborts(LockModeType mode) throws Exception {
    String offer = createOffer("stale-" + mode);
    assertThrows(OptimisticLockingFailureException.class, () -> shop.place(offer, () -> {
      entities.find(Offer.class, offer, mode);
      Tx.current().defer("bank", new Note(offer, false));
      servers.database.query("UPDATE offer SET version = 7 WHERE id = '" + offer + "'");
    }));
    assertEquals("0", sum(offer));
    assertEquals("7", version(offer));
  }

  @ParameterizedTest
  @CsvSource({"OPTIMISTIC, 0", "OPTIMISTIC_FORCE_INCREMENT, 1"})
  void optimisticLockWithoutAConflictCommits(LockModeType mode, String expectedVersion) throws Throwable {
    String offer = createOffer("current-" + mode);
    shop.place(offer, () -> entities.lock(entities.find(Offer.class, offer), mode));
    Await.equal("1", () -> sum(offer));
    assertEquals(expectedVersion, version(offer));
  }

  @Test
  void operationCommitsItsForcedIncrement() throws Throwable {
    String offer = createOffer("claimed");
    shop.place(offer, () -> Tx.current().defer("bank", new Note(offer, false)));
    Await.equal("11", () -> sum(offer));
    assertEquals("1", version(offer));
  }

  private static String createOffer(String id) {
    context.getBean(JdbcTemplate.class).update("INSERT INTO offer (id) VALUES (?)", id);
    return id;
  }

  private static String version(String offer) {
    return context.getBean(JdbcTemplate.class).queryForObject("SELECT version FROM offer WHERE id = ?", String.class, offer);
  }

  @Test
  void retryStartsWithAnEmptyOpenInViewSession() throws Throwable {
    EntityManagerFactory factory = context.getBean(EntityManagerFactory.class);
    List<Effect> earlier = new ArrayList<>();
    try (EntityManager open = factory.createEntityManager()) {
      TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(open));
      shop.place("retried", () -> {
        earlier.forEach(effect -> assertFalse(open.contains(effect)));
        earlier.add(open.merge(new Effect("retried", 100)));
        Tx.current().defer("bank", new Note("retried", false));
      });
    } finally {
      TransactionSynchronizationManager.unbindResource(factory);
    }
    assertEquals(2, earlier.size());
    Await.equal("111", () -> sum("retried"));
  }

  @Test
  void openInViewSessionWithEntitiesIsRejected() throws Throwable {
    EntityManagerFactory factory = context.getBean(EntityManagerFactory.class);
    try (EntityManager open = factory.createEntityManager()) {
      TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(open));
      shop.place("in-view", () -> {}); // its entity stays in the session, and would not be read again under the next lock
      String message = assertThrows(IllegalStateException.class, () -> shop.place("in-view", () -> {})).getMessage();
      assertTrue(message.contains("spring.jpa.open-in-view=false"), message);
      open.clear();
      shop.place("in-view", () -> {});
    } finally {
      TransactionSynchronizationManager.unbindResource(factory);
    }
    Await.equal("2", () -> sum("in-view"));
  }

  @Test
  void transactionsLeaveAConnectionForTheOperationsThatTheyWaitFor() throws Exception {
    List<Callable<String>> orders = IntStream.range(0, 20).<Callable<String>>mapToObj(i -> () -> {
      try {
        return shop.place("crowd/" + i, () -> Tx.current().defer("bank", new Note("crowd", false), Lock.exclusive("crowd/" + i)));
      } catch (Throwable failure) {
        throw new AssertionError(failure);
      }
    }).toList();
    ExecutorService threads = Executors.newCachedThreadPool();
    for (Future<String> order : threads.invokeAll(orders)) {
      order.get();
    }
    threads.shutdown();
    Await.equal("200", () -> sum("crowd"));
  }

  @Test
  void joinCommitsWithTheCaller() throws Exception {
    Assent caller = servers.coordinator.client().build();
    caller.run(tx -> {
      assertEquals(200, get("/join/joined", tx.headers()));
      assertEquals("0", sum("joined"));
    });
    Await.equal("1", () -> sum("joined"));
    assertEquals(500, get("/join/alone", Map.of()));
    assertEquals("0", sum("alone"));
    assertThrows(AbortedException.class, () -> caller.run(tx -> assertEquals(500, get("/join/hooked", tx.headers()))));
  }

  @Test
  void onlyTheParticipantsRoutesBypassSecurity() throws Exception {
    assertEquals(401, get("/assent/in-doubt", Map.of()));
    assertEquals(403, get("/other", Map.of()));
  }

  @Test
  void responsesEchoTheIdentity() throws Exception {
    assertEquals(32, send("/assent/in-doubt", Map.of()).headers().firstValue("Assent-Identity").orElseThrow().length());
  }

  @Test
  void misuseNamesItsCause() {
    failure(IllegalArgumentException.class, "#marker is null", () -> shop.place(null, () -> {}));
    failure(IllegalStateException.class, "inside another transaction", () -> context.getBean(TransactionTemplate.class)
        .executeWithoutResult(status -> {
          throw assertThrows(IllegalStateException.class, () -> shop.place("nested", () -> {}));
        }));
    failure(NoTransactionException.class, "`this`", shop::callOnThis);
  }

  @Test
  void secondLevelCacheIsRejected() {
    Object regions = Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {RegionFactory.class},
        (proxy, method, arguments) -> method.getReturnType() == boolean.class ? (Object) false : null);
    DataSource source = new DelegatingDataSource(context.getBean(DataSource.class));
    try (ConfigurableApplicationContext other = withJpa(source, Map.of("hibernate.cache.region.factory_class", regions))) {
      failure(RuntimeException.class, "second-level cache", () -> other.getBean(Database.class));
    }
  }

  @Test
  void missingConnectionLeavesNoTransactionOnTheThread() throws Exception {
    Thread main = Thread.currentThread();
    DataSource source = new DelegatingDataSource(context.getBean(DataSource.class)) {
      @Override
      public Connection getConnection() throws SQLException {
        if (Thread.currentThread() != main) {
          throw new SQLException("the pool is exhausted");
        }
        return super.getConnection();
      }
    };
    // With this setting, Hibernate begins a transaction without a connection.
    try (ConfigurableApplicationContext other = withJpa(source, Map.of("hibernate.connection.provider_disables_autocommit", "true"))) {
      Assent assent = servers.coordinator.client().own("shop-db", other.getBean(Database.class)).build();
      CompletableFuture.runAsync(() -> {
        failure(RuntimeException.class, "the pool is exhausted", () -> assent.run(tx -> {}));
        assertFalse(TransactionSynchronizationManager.isActualTransactionActive());
      }, task -> new Thread(task).start()).get();
    }
  }

  private static ConfigurableApplicationContext withJpa(DataSource source, Map<String, Object> properties) {
    LocalContainerEntityManagerFactoryBean factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(source);
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setPackagesToScan(Effect.class.getPackageName());
    factory.setJpaPropertyMap(properties);
    AnnotationConfigApplicationContext other = new AnnotationConfigApplicationContext();
    other.register(AssentAutoConfiguration.class);
    other.registerBean(LocalContainerEntityManagerFactoryBean.class, () -> factory);
    other.registerBean(DataSource.class, () -> source);
    other.registerBean(JpaTransactionManager.class, () -> new JpaTransactionManager(factory.getObject()));
    other.refresh();
    return other;
  }

  static class PrivateMethod {
    @AssentTransactional(own = false)
    private void place() {}
  }

  static class NoOwnService {
    @AssentTransactional
    public void place() {}
  }

  static class AsyncOperation {
    @AssentOperation
    @Async
    public void debit(Note note) {}
  }

  @Transactional(propagation = Propagation.REQUIRES_NEW)
  static class SeparateTransaction {
    @AssentTransactional
    public void place() {}
  }

  static class SeparateJakartaTransaction {
    @AssentTransactional
    @jakarta.transaction.Transactional(jakarta.transaction.Transactional.TxType.REQUIRES_NEW)
    public void place() {}
  }

  static class TwoManagers {
    @Bean
    @Primary
    PlatformTransactionManager orders() {
      return new JdbcTransactionManager(context.getBean(DataSource.class));
    }

    @Bean
    PlatformTransactionManager archive() {
      return new JdbcTransactionManager(new DelegatingDataSource(context.getBean(DataSource.class)));
    }
  }

  static class OtherManager {
    @AssentTransactional
    @Transactional("archive")
    public void place() {}
  }

  static class PrimaryManager {
    @AssentTransactional
    @Transactional("orders")
    public void place() {}
  }

  static class NoParticipant {
    @AssentOperation
    public void debit(Note note) {}
  }

  @Test
  void annotationWithoutEffectStopsTheApplication() {
    Map.of(PrivateMethod.class, "private", NoOwnService.class, "assent.own", NoParticipant.class, "assent.participant.name",
            AsyncOperation.class, "@Async", SeparateTransaction.class, "REQUIRES_NEW")
        .forEach((bean, cause) -> failure(IllegalStateException.class, cause,
            () -> new AnnotationConfigApplicationContext(AssentAutoConfiguration.class, bean).close()));
  }

  @Test
  void myBatisCacheIsRejectedAtStartupOrWhenItAppears() {
    DataSource source = new DelegatingDataSource(context.getBean(DataSource.class));
    Configuration myBatis = new Configuration(new Environment("test", new JdbcTransactionFactory(), source));
    Map<String, Object> settings = Map.of("assent.own", "shop-db", "assent.endpoints", servers.coordinator.url());
    Supplier<ConfigurableApplicationContext> start = () -> {
      AnnotationConfigApplicationContext other = new AnnotationConfigApplicationContext();
      other.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", settings));
      other.register(AssentAutoConfiguration.class);
      other.registerBean(DataSource.class, () -> source);
      other.registerBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(source));
      other.registerBean(SqlSessionFactory.class, () -> new SqlSessionFactoryBuilder().build(myBatis));
      other.refresh();
      return other;
    };
    try (ConfigurableApplicationContext other = start.get()) {
      failure(IllegalStateException.class, "cache-enabled=false",
          () -> other.getBean(Assent.class).run(tx -> myBatis.addCache(new PerpetualCache("accounts"))));
    }
    failure(IllegalStateException.class, "cache-enabled=false", start::get);
    myBatis.setCacheEnabled(false);
    start.get().close();
  }

  @EnableAutoConfiguration
  static class Defaults {}

  @Test
  void disabledStarterHasNoClientAndRunsNoTransactionalMethod() {
    try (ConfigurableApplicationContext other = new SpringApplicationBuilder(Defaults.class, NoOwnService.class, NoParticipant.class)
        .web(WebApplicationType.NONE).bannerMode(Banner.Mode.OFF).lazyInitialization(true).properties("logging.level.root=error",
            "assent.enabled=false", "spring.flyway.enabled=false", "spring.datasource.hikari.minimum-idle=1",
            "spring.datasource.url=" + servers.database.jdbcUrl()).run()) {
      assertEquals(Map.of(), other.getBeansOfType(Assent.class));
      failure(IllegalStateException.class, "assent.enabled", other.getBean(NoOwnService.class)::place);
      failure(IllegalStateException.class, "assent.enabled",
          () -> other.getBean(ReserveFirstTemplate.class).execute(TxOptions.defaults(), List.of(), (status, reserved) -> 1));
    }
  }

  @Test
  void settingsHaveMetadata() throws IOException {
    Path file = Path.of("../assent-spring-boot-starter/target/classes/META-INF/spring-configuration-metadata.json");
    JsonNode settings = Effects.MAPPER.readTree(file.toFile()).path("properties");
    assertTrue(settings.findValuesAsText("name").containsAll(List.of("assent.enabled", "assent.participant.listen")));
    settings.forEach(setting -> assertTrue(setting.has("description"), setting::toString));
  }

  @Test
  void jakartaPropagationIsCheckedToo() {
    failure(IllegalStateException.class, "REQUIRES_NEW",
        () -> new AnnotationConfigApplicationContext(AssentAutoConfiguration.class, SeparateJakartaTransaction.class).close());
  }

  @Test
  void onlyThePrimaryTransactionManagerMayBeNamed() {
    Function<Class<?>, Executable> start = bean ->
        () -> new AnnotationConfigApplicationContext(AssentAutoConfiguration.class, TwoManagers.class, bean).close();
    failure(IllegalStateException.class, "primary transaction manager", start.apply(OtherManager.class));
    failure(IllegalStateException.class, "assent.own", start.apply(PrimaryManager.class)); // the next check
  }
}
