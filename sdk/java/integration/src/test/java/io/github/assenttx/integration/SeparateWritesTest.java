package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.Operation;
import io.github.assenttx.Refusal;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentAction;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentTransactional;
import io.github.assenttx.spring.AssentUndo;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.Id;
import java.io.IOException;
import java.lang.reflect.UndeclaredThrowableException;
import java.sql.SQLException;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.beans.factory.config.BeanDefinitionCustomizer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests the local transactions that would commit by themselves inside an Assent transaction. */
@Timeout(300)
class SeparateWritesTest {
  @AutoClose
  private static Servers servers;
  private static Postgres ledger;
  private static Postgres maria;
  private static AnnotationConfigApplicationContext context;
  private static Methods methods;
  private static volatile Runnable handlerWork;

  @Entity(name = "separate_note")
  static class SeparateNote {
    @Id
    String text = "entity";
  }

  @EnableTransactionManagement
  static class Methods {
    @AssentTransactional(locks = "note")
    public void own(Runnable work) {
      work.run();
    }

    @AssentTransactional(own = false)
    public void branchless(Runnable work) {
      work.run();
    }

    @AssentTransactional(own = false)
    @Transactional
    public void branchlessInPlain(Runnable work) {
      work.run();
    }

    @AssentOperation(locks = "note")
    public void operation(String payload) {
      handlerWork.run();
    }

    @AssentAction
    public void action(String payload) {
      handlerWork.run();
    }

    @AssentUndo("action")
    public void undo(String payload) {}

    @Transactional("ledgerManager")
    public void inLedger(Runnable work) {
      work.run();
    }

    @Transactional(transactionManager = "ledgerManager", readOnly = true)
    public void readingLedger(Runnable work) {
      work.run();
    }

    @Transactional(transactionManager = "ledgerManager", propagation = Propagation.REQUIRES_NEW)
    public void separate(Runnable work) {
      work.run();
    }

    @Transactional(transactionManager = "ledgerManager", propagation = Propagation.NOT_SUPPORTED)
    public void outside(Runnable work) {
      work.run();
    }
  }

  @BeforeAll
  static void start() throws Exception {
    String schema = "CREATE TABLE separate_note (text varchar(20))";
    servers = new Servers(schema);
    ledger = servers.createDatabase(schema);
    maria = Postgres.fromVariable("ASSENT_TEST_MARIADB_DSN");
    maria.query("DROP TABLE IF EXISTS separate_note");
    maria.query(schema);
    context = new AnnotationConfigApplicationContext();
    context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", Map.of(
        "assent.endpoints", servers.coordinator.url(), "assent.own", "shop-db", "assent.decided-by", "shop-db",
        "assent.participant.name", "notes", "assent.participant.listen", "127.0.0.1:0")));
    Map.of("shop", servers.database, "ledger", ledger, "maria", maria).forEach((name, database) -> {
      BeanDefinitionCustomizer primary = bean -> bean.setPrimary(name.equals("shop"));
      context.registerBean(name, HikariDataSource.class, () -> database.pool(6), primary);
      context.registerBean(name + "Manager", JdbcTransactionManager.class, () -> new JdbcTransactionManager(source(name)), primary);
    });
    context.registerBean(EntityManagerFactory.class, () -> SpringDifferential.jpa(source("ledger"), Map.of(), SeparateNote.class));
    context.registerBean("jpaManager", JpaTransactionManager.class,
        () -> new JpaTransactionManager(context.getBean(EntityManagerFactory.class)));
    context.registerBean(TransactionTemplate.class, () -> template("ledger", Propagation.REQUIRES_NEW));
    context.register(Methods.class, AssentAutoConfiguration.class);
    context.refresh();
    methods = context.getBean(Methods.class);
  }

  @AfterAll
  static void stop() {
    context.close();
  }

  @BeforeEach
  void reset() throws SQLException {
    for (Postgres database : List.of(servers.database, ledger, maria)) {
      database.query("TRUNCATE separate_note");
    }
  }

  private static DataSource source(String name) {
    return context.getBean(name, DataSource.class);
  }

  private static TransactionTemplate template(String manager, Propagation propagation) {
    TransactionTemplate template = new TransactionTemplate(context.getBean(manager + "Manager", PlatformTransactionManager.class));
    template.setPropagationBehavior(propagation.value());
    return template;
  }

  private static void plain(String manager, Runnable work) {
    template(manager, Propagation.REQUIRED).executeWithoutResult(status -> work.run());
  }

  private static void write(String database, String text) {
    new JdbcTemplate(source(database)).update("INSERT INTO separate_note VALUES (?)", text);
  }

  private static void save(String text) {
    methods.inLedger(() -> write("ledger", text));
  }

  private static Set<String> notes() throws SQLException {
    Set<String> notes = new HashSet<>();
    for (Postgres database : List.of(servers.database, ledger, maria)) {
      notes.addAll(database.query("SELECT text FROM separate_note"));
    }
    return notes;
  }

  private static void join(Runnable work) {
    servers.coordinator.client().build().run(caller -> CompletableFuture.runAsync(
        () -> context.getBean(Assent.class).join(caller.headers()::get, TxOptions.defaults(), tx -> {
          work.run();
          return true;
        })).join());
  }

  private static void submit(Operation operation, Runnable work) {
    handlerWork = () -> {
      try {
        work.run();
      } catch (AssertionError e) { // the coordinator would repeat the call until its timeout
        throw new Refusal(e.toString());
      }
    };
    context.getBean(Assent.class).submit(Differential.PATIENT, List.of(operation));
  }

  static Stream<Named<Consumer<Runnable>>> transactions() {
    return Stream.of(
        Named.of("own branch", work -> methods.own(work)),
        Named.of("without a branch", work -> methods.branchless(work)),
        Named.of("without a branch, in a plain transaction", work -> methods.branchlessInPlain(work)),
        Named.of("join", SeparateWritesTest::join),
        Named.of("operation", work -> submit(Operation.of("notes", "note"), work)));
  }

  @ParameterizedTest
  @MethodSource("transactions")
  void anotherManagersWriteIsRolledBack(Consumer<Runnable> transaction) throws Exception {
    EntityManager entities = SharedEntityManagerCreator.createSharedEntityManager(context.getBean(EntityManagerFactory.class));
    List<Runnable> writes = List.of(
        () -> save("method"),
        () -> plain("maria", () -> write("maria", "template")),
        () -> plain("jpa", () -> entities.persist(new SeparateNote())),
        () -> methods.readingLedger(() -> plain("maria", () -> write("maria", "inside a read"))),
        () -> methods.inLedger(() -> {
          write("ledger", "around");
          methods.separate(() -> {});
        }));
    transaction.accept(() -> writes.forEach(write -> failure(IllegalStateException.class, "SEPARATE_WRITE", write::run)));
    assertEquals(Set.of(), notes());
  }

  @ParameterizedTest
  @MethodSource("transactions")
  void readsAndDeliberateWritesPass(Consumer<Runnable> transaction) throws Exception {
    transaction.accept(() -> {
      for (String database : List.of("ledger", "maria")) {
        plain(database, () -> new JdbcTemplate(source(database)).queryForList("SELECT * FROM separate_note FOR UPDATE"));
      }
      methods.separate(() -> {
        save("new");
        plain("maria", () -> write("maria", "inside new"));
      });
      methods.outside(() -> save("not supported"));
      context.getBean(TransactionTemplate.class).executeWithoutResult(status -> {
        save("template");
        plain("maria", () -> write("maria", "inside template"));
      });
      CompletableFuture.runAsync(() -> save("thread"), task -> new Thread(task).start()).join();
    });
    save("afterwards");
    assertEquals(Set.of("new", "inside new", "not supported", "template", "inside template", "thread", "afterwards"), notes());
  }

  @Test
  void undeclaredExceptionOfTheFlushRollsBack() throws Exception {
    assertThrows(UndeclaredThrowableException.class, () -> methods.branchless(() -> methods.inLedger(() -> {
      write("ledger", "before the flush");
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void flush() {
          throw Undeclared.raise(new IOException());
        }
      });
    })));
    assertEquals(Set.of(), notes());
  }

  @Test
  void anyTemplateMaySuspendTheBranch() throws Exception {
    methods.own(() -> {
      template("shop", Propagation.REQUIRES_NEW).executeWithoutResult(status -> write("shop", "new"));
      template("shop", Propagation.NOT_SUPPORTED).executeWithoutResult(status -> save("not supported"));
      failure(IllegalStateException.class, "SEPARATE_WRITE", () -> save("resumed"));
    });
    assertEquals(Set.of("new", "not supported"), notes());
  }

  @Test
  void refusalAbortsTheBranchAndNamesTheJtaManager() throws Exception {
    failure(IllegalStateException.class, "assent.databases", () -> methods.outside(() -> methods.own(() -> {
      write("shop", "order");
      save("entry");
    })));
    assertEquals(Set.of(), notes());
  }

  @Test
  void primaryManagersWriteNeedsABranch() throws Exception {
    failure(IllegalStateException.class, "own = false", () -> methods.branchlessInPlain(() -> write("shop", "beside")));
    failure(IllegalStateException.class, "own = false", () -> methods.branchless(() -> plain("shop", () -> write("shop", "inside"))));
    assertEquals(Set.of(), notes());
  }

  /** An action commits at once, and its undo may reverse work in any database. */
  @Test
  void actionMayWriteElsewhere() throws Exception {
    submit(Operation.action("notes", "action", "note"), () -> save("action"));
    assertEquals(Set.of("action"), notes());
  }
}
