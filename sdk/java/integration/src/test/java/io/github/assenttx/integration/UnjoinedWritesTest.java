package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.Operation;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentJoin;
import io.github.assenttx.spring.AssentRequestInterceptor;
import io.github.assenttx.spring.AssentTransactional;
import io.github.assenttx.spring.LocalCommits;
import io.github.assenttx.spring.WriteDetection;
import jakarta.persistence.EntityManager;
import jakarta.servlet.Filter;
import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.sql.SQLException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.hibernate.FlushMode;
import org.hibernate.Session;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.ComponentScan;
import org.springframework.context.annotation.FilterType;
import org.springframework.data.jpa.repository.Modifying;
import org.springframework.data.jpa.repository.Query;
import org.springframework.data.jpa.repository.config.EnableJpaRepositories;
import org.springframework.data.repository.CrudRepository;
import org.springframework.http.HttpMethod;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;
import org.springframework.web.servlet.HandlerInterceptor;
import org.springframework.web.servlet.config.annotation.InterceptorRegistry;
import org.springframework.web.servlet.config.annotation.WebMvcConfigurer;

/** Tests the local transactions of a called service that do not join the caller's transaction. */
@Timeout(300)
class UnjoinedWritesTest {
  private static final Logger LOG = Logger.getLogger("io.github.assenttx");
  private static final List<String> WARNINGS = new CopyOnWriteArrayList<>();

  @AutoClose
  private static Servers servers;
  /** Has JPA, and rejects. */
  private static ConfigurableApplicationContext strict;
  /** Has plain JDBC, and the default settings. */
  private static ConfigurableApplicationContext lenient;
  private static Methods methods;
  private static volatile Runnable controllerWork;
  private static volatile String callerId;

  interface Transfers extends CrudRepository<Ledger.Transfer, Long> {
    @Modifying
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    @Query(value = "INSERT INTO note VALUES ('repository')", nativeQuery = true)
    void audit();
  }

  @EnableJpaRepositories(considerNestedRepositories = true,
      includeFilters = @ComponentScan.Filter(type = FilterType.ASSIGNABLE_TYPE, classes = Transfers.class))
  static class Repositories {}

  static class Methods {
    @Autowired
    private JdbcTemplate jdbc;

    @Transactional
    public void write(String text) {
      jdbc.update("INSERT INTO note VALUES (?)", text);
    }

    @Transactional
    public void plain(Runnable work) {
      work.run();
    }

    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void separate(Runnable work) {
      work.run();
    }

    @AssentJoin
    public void joined(Runnable work) {
      work.run();
    }

    @AssentTransactional(requiresNew = true)
    public void independent(Runnable work) {
      work.run();
    }

    @AssentTransactional(requiresNew = true, own = false)
    public void branchless(Runnable work) {
      work.run();
    }

    @TransactionalEventListener
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void afterCommit(Ledger.Closed event) {
      write(event.text());
    }
  }

  /** Responds to failures with status 200, so that the caller tries to commit. The path /around writes everywhere but in the controller. */
  @RestController
  static class Routes implements WebMvcConfigurer, HandlerInterceptor {
    @RequestMapping({"/work", "/around"})
    String work() {
      controllerWork.run();
      return "done";
    }

    @PostMapping("/callable")
    Callable<String> callable() {
      return this::work;
    }

    @PostMapping("/future")
    CompletableFuture<String> future(@RequestHeader(Tx.HEADER) String id) {
      callerId = id;
      return CompletableFuture.supplyAsync(this::work);
    }

    @ExceptionHandler
    String failed(RuntimeException e, HttpServletRequest request) {
      if (request.getRequestURI().equals("/around")) {
        methods.write("handler");
      }
      return e.toString();
    }

    @Override
    public void addInterceptors(InterceptorRegistry registry) {
      registry.addInterceptor(this).addPathPatterns("/around");
    }

    @Override
    public boolean preHandle(HttpServletRequest request, HttpServletResponse response, Object handler) {
      methods.write("interceptor");
      return true;
    }

    @Bean
    FilterRegistrationBean<Filter> sessionStore() {
      FilterRegistrationBean<Filter> filter = new FilterRegistrationBean<>((request, response, chain) -> {
        methods.write("filter");
        chain.doFilter(request, new HttpServletResponseWrapper((HttpServletResponse) response) {
          @Override
          public ServletOutputStream getOutputStream() throws IOException {
            methods.write("session");
            return super.getOutputStream();
          }
        });
      });
      filter.setOrder(0);
      filter.addUrlPatterns("/around");
      return filter;
    }
  }

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("CREATE TABLE note (text text); CREATE TABLE transfer (id bigserial, source int, target int)");
    String[] settings = {"assent.own=shop-db", "spring.datasource.url=" + servers.database.jdbcUrl()};
    strict = WebService.of(servers, Methods.class, Routes.class, Repositories.class).properties(settings)
        .properties("assent.unjoined-requests=reject", "assent.decided-by=shop-db").run();
    lenient = WebService.of(servers, Methods.class, Routes.class).properties(settings).properties(WebService.WITHOUT_JPA).run();
    methods = strict.getBean(Methods.class);
    LOG.setLevel(Level.WARNING);
    LOG.setFilter(entry -> !WARNINGS.add(entry.getMessage()));
  }

  @AfterAll
  static void stop() {
    LOG.setFilter(null);
    LOG.setLevel(null);
    strict.close();
    lenient.close();
  }

  @BeforeEach
  void reset() throws SQLException {
    servers.database.query("TRUNCATE note, transfer; INSERT INTO transfer VALUES (0, 1, 2)");
    WARNINGS.clear();
  }

  private static String request(ConfigurableApplicationContext service, String verb, String path, Runnable work) {
    controllerWork = work;
    return RestClient.builder().requestInterceptor(new AssentRequestInterceptor()).build()
        .method(HttpMethod.valueOf(verb)).uri(WebService.url(service) + path).retrieve().body(String.class);
  }

  private static void assertCommits(ConfigurableApplicationContext service, String verb, String path, Runnable work) {
    servers.coordinator.client().build().run(tx -> assertEquals("done", request(service, verb, path, work)));
  }

  private static void assertNotes(String... texts) throws Exception {
    Await.equal(Set.of(texts), () -> Set.copyOf(servers.database.query("SELECT text FROM note")));
  }

  private static Ledger.Transfer loadTransfer() {
    return strict.getBean(Transfers.class).findById(0L).orElseThrow();
  }

  static Stream<Named<Runnable>> plainWrites() {
    return Stream.of(
        Named.of("method", () -> methods.write("lost")),
        Named.of("repository", () -> strict.getBean(Transfers.class).save(new Ledger.Transfer())),
        Named.of("unflushed entity", () -> methods.plain(() -> loadTransfer().source = 9)),
        Named.of("template", () -> strict.getBean(TransactionTemplate.class).executeWithoutResult(status -> methods.write("lost"))),
        Named.of("template that is no bean", () -> new TransactionTemplate(strict.getBean(PlatformTransactionManager.class))
            .executeWithoutResult(status -> methods.write("lost"))),
        Named.of("local commit", () -> methods.plain(() -> strict.getBean(LocalCommits.class).add(Operation.of("bank", "debit")))),
        Named.of("around REQUIRES_NEW", () -> methods.plain(() -> {
          methods.write("lost");
          methods.separate(() -> {});
        })),
        Named.of("beside a join", () -> {
          methods.joined(() -> methods.write("joined"));
          methods.write("lost");
        }));
  }

  @ParameterizedTest
  @MethodSource("plainWrites")
  void rejectRollsBackAndAbortsTheCaller(Runnable work) throws Exception {
    for (String verb : List.of("GET", "POST")) {
      assertThrows(AbortedException.class, () -> servers.coordinator.client().build().run(tx -> {
        String response = request(strict, verb, "/work", work);
        assertTrue(response.contains("NOT_JOINED: " + verb + " /work"), response);
      }));
      assertNotes();
      assertEquals(List.of("1"), servers.database.query("SELECT source FROM transfer"));
    }
  }

  @Test
  void defaultRejectsOnlyATransactionThatHasWritten() throws Exception {
    Methods plain = lenient.getBean(Methods.class);
    assertThrows(AbortedException.class, () -> servers.coordinator.client().build()
        .run(tx -> assertTrue(request(lenient, "POST", "/work", () -> plain.write("lost")).contains("Methods.write writes outside"))));
    assertNotes();
    assertCommits(lenient, "POST", "/work", () -> plain.plain(() -> lenient.getBean(JdbcTemplate.class).execute("TABLE note")));
    assertLinesMatch(List.of("NOT_JOINED: POST /work .*"), WARNINGS); // the request may have written in autocommit mode
  }

  @ParameterizedTest
  @ValueSource(strings = {"/callable", "/future"})
  void asynchronousRequestMustJoin(String path) {
    assertThrows(AbortedException.class, () -> servers.coordinator.client().build().run(tx -> {
      String response = request(strict, "POST", path, () -> {});
      assertTrue(response.contains("NOT_JOINED: POST " + path), response);
    }));
    assertCommits(lenient, "POST", path, () -> {});
    assertLinesMatch(List.of("NOT_JOINED: POST " + path + " .*"), WARNINGS);
  }

  @Test
  void asynchronousRequestMayJoinOnAnyThread() throws Exception {
    assertCommits(strict, "POST", "/callable", () -> methods.joined(() -> methods.write("callable")));
    assertCommits(strict, "POST", "/future", () -> strict.getBean(Assent.class).join(name -> callerId, TxOptions.defaults(), tx -> {
      methods.write("future");
      return true;
    }));
    assertNotes("callable", "future");
  }

  @Test
  void plainWriteOfACallableIsRolledBack() throws Exception {
    assertThrows(AbortedException.class, () -> servers.coordinator.client().build()
        .run(tx -> request(lenient, "POST", "/callable", () -> lenient.getBean(Methods.class).write("lost"))));
    assertNotes();
  }

  @Test
  void readsAndDeliberateWritesPass() throws Exception {
    assertCommits(strict, "POST", "/work", () -> {
      methods.plain(UnjoinedWritesTest::loadTransfer);
      methods.separate(() -> methods.write("separate"));
      strict.getBean(Transfers.class).audit();
      methods.plain(() -> strict.publishEvent(new Ledger.Closed("listener")));
      methods.independent(() -> methods.write("independent"));
      methods.branchless(() -> methods.separate(() -> methods.write("branchless")));
      methods.joined(() -> {
        methods.write("joined");
        methods.separate(() -> methods.write("inner"));
      });
    });
    assertEquals("done", request(strict, "POST", "/work", () -> methods.write("no header")));
    assertNotes("separate", "repository", "listener", "independent", "branchless", "joined", "inner", "no header");
    assertEquals(List.of(), WARNINGS);
  }

  @Test
  void writesAroundTheControllerPass() throws Exception {
    assertCommits(strict, "GET", "/around", () -> {});
    servers.coordinator.client().build().run(tx -> request(strict, "GET", "/around", () -> Integer.parseInt("invalid")));
    assertNotes("filter", "interceptor", "session", "handler");
    assertEquals(List.of(), WARNINGS);
  }

  @Test
  void checkDoesNotFlushAManualSession() throws Exception {
    assertCommits(strict, "GET", "/work", () -> methods.plain(() -> {
      strict.getBean(EntityManager.class).unwrap(Session.class).setHibernateFlushMode(FlushMode.MANUAL);
      loadTransfer().source = 9;
    }));
    assertEquals(List.of("1"), servers.database.query("SELECT source FROM transfer"));
  }

  @Test
  void failedCheckLetsTheTransactionCommit() throws Exception {
    assertCommits(strict, "GET", "/work", () -> methods.plain(() -> {
      methods.write("kept");
      strict.getBean(JdbcTemplate.class).execute("CREATE TEMPORARY TABLE pg_locks () ON COMMIT DROP"); // hides the view
    }));
    assertNotes("kept");
    assertLinesMatch(List.of("(?s)cannot check .*"), WARNINGS);
  }

  @Test
  void onlyChangedRowsCountAsWrites() {
    WriteDetection.check(servers.database.jdbcUrl());
    WriteDetection.check(Postgres.fromVariable("ASSENT_TEST_MARIADB_DSN").jdbcUrl());
  }
}
