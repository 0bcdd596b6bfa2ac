package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Lock;
import io.github.assenttx.Operation;
import io.github.assenttx.Participant;
import io.github.assenttx.Refusal;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentCustomizer;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentTransactional;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;

/** Tests applications that define their own client, database or participant in place of the starter's. */
@Timeout(300)
class ApplicationBeansTest {
  @AutoClose
  private static Servers servers;
  @AutoClose
  private static HikariDataSource pool;
  private static JdbcTemplate jdbc;

  @EnableTransactionManagement
  static class Methods {
    @AssentTransactional(locks = "note")
    public void own(Runnable work) {
      work.run();
    }
  }

  static class Handlers {
    @AssentOperation(locks = "note")
    public void note(String text) {
      writeAndMaybeRefuse(text);
    }
  }

  @BeforeAll
  static void startServers() throws Exception {
    servers = new Servers("CREATE TABLE note (text text)");
    pool = servers.database.pool(8);
    jdbc = new JdbcTemplate(pool);
  }

  @BeforeEach
  void reset() throws SQLException {
    servers.database.query("TRUNCATE note");
  }

  private static void writeAndMaybeRefuse(String text) {
    jdbc.update("INSERT INTO note VALUES (?)", text);
    if (text.equals("refused")) {
      throw new Refusal("declined");
    }
  }

  private static Assent client(DataSource source) {
    return servers.coordinator.client().own("shop-db", Database.of(source)).build();
  }

  private static <T> AnnotationConfigApplicationContext start(Class<T> type, Supplier<T> bean, Class<?> methods) {
    Map<String, Object> settings = new HashMap<>(Map.of("assent.endpoints", servers.coordinator.url(), "assent.own", "shop-db"));
    if (methods == Handlers.class && type != Participant.class) {
      settings.putAll(Map.of("assent.participant.name", "notes", "assent.participant.listen", "127.0.0.1:0"));
    }
    AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", settings));
    context.getBeanFactory().registerSingleton("source", pool);
    context.registerBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(pool));
    context.registerBean("own", type, bean);
    context.register(methods, AssentAutoConfiguration.class);
    context.refresh();
    return context;
  }

  private static void assertOnlyCommittedNoteStays() throws Exception {
    Await.equal(true, () -> servers.database.query("SELECT text FROM note").contains("kept"));
    assertEquals(List.of("kept"), servers.database.query("SELECT text FROM note"));
  }

  static Stream<Named<Supplier<AnnotationConfigApplicationContext>>> applications() {
    return Stream.of(
        Named.of("client", () -> start(Assent.class, () -> client(pool), Methods.class)),
        Named.of("database", () -> start(Database.class, () -> Database.of(pool).withPoolSize(8), Methods.class)),
        Named.of("customizer",
            () -> start(AssentCustomizer.class, () -> builder -> builder.own("shop-db", Database.of(pool)), Methods.class)));
  }

  @ParameterizedTest
  @MethodSource("applications")
  void abortUndoesOwnBranchesAndJoins(Supplier<AnnotationConfigApplicationContext> application) throws Exception {
    try (var context = application.get()) {
      Methods methods = context.getBean(Methods.class);
      assertThrows(Refusal.class, () -> methods.own(() -> writeAndMaybeRefuse("refused")));
      assertThrows(Refusal.class, () -> servers.coordinator.client().build().run(caller -> {
        CompletableFuture.runAsync(() -> context.getBean(Assent.class)
            .join(caller.headers()::get, TxOptions.defaults(), tx -> jdbc.update("INSERT INTO note VALUES ('joined')"))).join();
        throw new Refusal("declined");
      }));
      methods.own(() -> writeAndMaybeRefuse("kept"));
      assertOnlyCommittedNoteStays();
    }
  }

  @Test
  void abortUndoesAnOperationInTheApplicationsDatabase() throws Exception {
    try (var context = start(Database.class, () -> Database.of(pool), Handlers.class)) {
      submitRefusedAndKept(context.getBean(Assent.class));
    }
  }

  @Test
  void abortUndoesAnOperationOfTheApplicationsParticipant() throws Exception {
    HttpServer server = Web.listen(0);
    try (Database database = Database.of(pool); var context = start(Participant.class, () -> Participant.builder("notes", database)
        .operation("note", String.class, (call, text) -> writeAndMaybeRefuse(text), Lock.exclusive("note")).build(), Methods.class)) {
      Participant participant = context.getBean(Participant.class);
      Assent assent = context.getBean(Assent.class);
      server.createContext("/notes", participant.httpHandler());
      try (var _ = participant.register(assent, Web.url(server) + "/notes")) {
        submitRefusedAndKept(assent);
      }
    } finally {
      server.stop(0);
    }
  }

  private static void submitRefusedAndKept(Assent assent) throws Exception {
    assertThrows(AbortedException.class, () -> assent.submit(Differential.PATIENT, List.of(Operation.of("notes", "refused"))));
    assent.submit(Differential.PATIENT, List.of(Operation.of("notes", "kept")));
    assertOnlyCommittedNoteStays();
  }

  @Test
  void beanThatCannotServeTheAnnotationsStopsTheApplication() {
    DataSource other = new DelegatingDataSource(pool);
    List<Executable> starts = List.of(
        () -> start(Assent.class, () -> servers.coordinator.client().build(), Methods.class).close(),
        () -> start(Assent.class, () -> client(other), Methods.class).close(),
        () -> start(Database.class, () -> Database.of(other), Handlers.class).close());
    for (Executable start : starts) {
      Throwable cause = NestedExceptionUtils.getMostSpecificCause(assertThrows(RuntimeException.class, start));
      assertTrue(cause.getMessage().startsWith("DATABASE_NOT_MANAGED"), cause::toString);
    }
  }

  @Test
  void applicationsParticipantDoesNotServeAnnotatedMethods() {
    try (Database database = Database.of(pool)) {
      failure(IllegalStateException.class, "assent.participant.name", () -> start(Participant.class,
          () -> Participant.builder("notes", database).operation("note", String.class, (_, _) -> {}).build(), Handlers.class).close());
    }
  }

  @Test
  void secondClientKeepsItsOwnConnections() throws Exception {
    try (var context = start(Assent.class, () -> client(new DelegatingDataSource(pool)), Object.class)) {
      context.getBean(Assent.class).run(tx -> Postgres.update(tx.db(), "INSERT INTO note VALUES ('kept')"));
      assertOnlyCommittedNoteStays();
    }
  }
}
