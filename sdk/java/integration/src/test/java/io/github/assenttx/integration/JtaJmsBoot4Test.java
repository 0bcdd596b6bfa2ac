package io.github.assenttx.integration;

import static io.github.assenttx.integration.JtaApplications.commit;
import static io.github.assenttx.integration.JtaApplications.insert;
import static io.github.assenttx.integration.JtaApplications.rollBack;
import static io.github.assenttx.integration.JtaApplications.source;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.LocalCommits;
import jakarta.jms.ConnectionFactory;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.apache.activemq.broker.BrokerService;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.jms.autoconfigure.JmsAutoConfiguration;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jms.annotation.JmsListener;
import org.springframework.jms.config.DefaultJmsListenerContainerFactory;
import org.springframework.jms.config.JmsListenerEndpointRegistry;
import org.springframework.jms.connection.JmsTransactionManager;
import org.springframework.jms.core.JmsClient;
import org.springframework.jms.core.JmsMessagingTemplate;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.jms.listener.DefaultMessageListenerContainer;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.jta.JtaTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests the JTA manager beside JMS, with a broker in this process. */
@Timeout(300)
class JtaJmsBoot4Test {
  @RegisterExtension
  static final JtaApplications APPS = new JtaApplications();

  private static final ActiveMQConnectionFactory CONNECTIONS = new ActiveMQConnectionFactory("vm://jta?create=false");
  private static BrokerService broker;
  private static AnnotationConfigApplicationContext app;

  private final String id = UUID.randomUUID().toString();

  @EnableTransactionManagement
  static class Settings {
    @Bean
    DefaultJmsListenerContainerFactory byHand(JtaTransactionManager manager) {
      DefaultJmsListenerContainerFactory factory = new DefaultJmsListenerContainerFactory();
      factory.setConnectionFactory(CONNECTIONS);
      factory.setTransactionManager(manager);
      return factory;
    }
  }

  /** A message's first delivery fails in the listener, and its second fails at the commit. */
  static class Orders {
    @JmsListener(destination = "usual")
    @JmsListener(destination = "byHand", containerFactory = "byHand")
    @Transactional(isolation = Isolation.SERIALIZABLE)
    public void receive(String id, @Header("JMSXDeliveryCount") int delivery) {
      insert(source(app, "ordersDs"), id);
      insert(source(app, "ledgerDs"), id);
      JdbcTemplate ledger = new JdbcTemplate(source(app, "ledgerDs"));
      if (delivery == 1) {
        throw new ArithmeticException();
      } else if (delivery == 2) {
        assertThrows(DataAccessException.class, () -> ledger.execute("SELECT 1 / 0"));
      } else {
        String level = ledger.queryForObject("SHOW transaction_isolation", String.class);
        app.getBean(JmsTemplate.class).convertAndSend(id, "delivery " + delivery + " is " + level);
      }
    }
  }

  /** The guide's listener that writes exactly once, in its form for JMS. */
  static class Once {
    @JmsListener(destination = "once")
    @Transactional(propagation = Propagation.NOT_SUPPORTED)
    public void receive(String id) {
      String result = "placed";
      try {
        commit(app, () -> app.getBean(LocalCommits.class).add(TxOptions.defaults().idempotencyKey(id)));
      } catch (ReplayedException duplicate) {
        result = "duplicate";
      }
      app.getBean(JmsTemplate.class).convertAndSend(id, result);
    }
  }

  static class Levels {
    @Autowired
    private AnnotationConfigApplicationContext own;

    @JmsListener(destination = "levels")
    @Transactional(isolation = Isolation.READ_COMMITTED)
    public void receive(String id) {
      own.getBean(JmsTemplate.class).convertAndSend(id, read());
    }

    @Transactional(isolation = Isolation.READ_COMMITTED)
    public String read() {
      JdbcTemplate maria = new JdbcTemplate(source(own, "ledgerDs"));
      Supplier<Integer> count = () -> maria.queryForObject("SELECT count(*) FROM item", Integer.class);
      int before = count.get();
      CompletableFuture.runAsync(() -> maria.update("INSERT INTO item VALUES (1)"), task -> new Thread(task).start()).join();
      return (count.get() > before ? "fresh" : "snapshot") + ", "
          + new JdbcTemplate(source(own, "ordersDs")).queryForObject("SHOW transaction_isolation", String.class);
    }
  }

  static class Idle {
    @JmsListener(id = "idle", destination = "idle")
    public void receive(String text) {}
  }

  @BeforeAll
  static void start() throws Exception {
    broker = new BrokerService();
    broker.setBrokerName("jta");
    broker.setPersistent(false);
    broker.setUseJmx(false);
    broker.setUseShutdownHook(false);
    broker.start();
    CONNECTIONS.getRedeliveryPolicy().setInitialRedeliveryDelay(0);
    CONNECTIONS.getRedeliveryPolicy().setRedeliveryDelay(0);
    app = start(Map.of(), Orders.class, Once.class);
  }

  private static AnnotationConfigApplicationContext start(Map<String, Object> properties, Class<?>... listeners) throws Exception {
    return APPS.start(properties, beans -> addJms(beans, listeners));
  }

  private static void addJms(AnnotationConfigApplicationContext beans, Class<?>... listeners) {
    beans.registerBean(ConnectionFactory.class, () -> CONNECTIONS);
    beans.register(listeners);
    beans.register(Settings.class, JmsAutoConfiguration.class);
  }

  @AfterAll
  static void stop() throws Exception {
    app.close();
    broker.stop();
  }

  private static Object receive(String queue) {
    JmsTemplate plain = new JmsTemplate(CONNECTIONS);
    plain.setReceiveTimeout(60_000);
    return plain.receiveAndConvert(queue);
  }

  /** Returns the messages in the test's queue. */
  private Set<Object> sent() {
    new JmsTemplate(CONNECTIONS).convertAndSend(id, "end");
    return Stream.generate(() -> receive(id)).takeWhile(text -> !text.equals("end")).collect(Collectors.toSet());
  }

  private void send(String text) {
    app.getBean(JmsTemplate.class).convertAndSend(id, text);
  }

  @ParameterizedTest
  @ValueSource(strings = {"usual", "byHand"})
  void failedListenerKeepsItsMessage(String queue) throws Exception {
    app.getBean(JmsTemplate.class).convertAndSend(queue, id);
    assertEquals("delivery 3 is serializable", receive(id));
    assertEquals("orders ledger", APPS.stored(id));
  }

  @Test
  void listenerOutsideItsContainersTransactionCatchesADuplicate() {
    for (String result : List.of("placed", "duplicate")) {
      app.getBean(JmsTemplate.class).convertAndSend("once", id);
      assertEquals(result, receive(id));
    }
  }

  @Test
  void onlyAListenersLevelReplacesMariaDbsDefault() throws Exception {
    Postgres maria = APPS.servers.add("jms-maria", "ASSENT_TEST_MARIADB_DSN", "CREATE TABLE item (id int)");
    try (var mixed = APPS.start(Map.of("assent.databases.ledgerDs", "jms-maria"), beans -> {
      beans.registerBean("ledgerDs", HikariDataSource.class, () -> maria.pool(2));
      beans.registerBean("ordersDs", HikariDataSource.class, () -> {
        HikariDataSource pool = APPS.orders.pool(2);
        pool.setTransactionIsolation("TRANSACTION_REPEATABLE_READ");
        return pool;
      });
      addJms(beans, Levels.class);
    })) {
      mixed.getBean(JmsTemplate.class).convertAndSend("levels", id);
      assertEquals("fresh, repeatable read", receive(id));
      commit(mixed, () -> assertEquals("snapshot, repeatable read", mixed.getBean(Levels.class).read()));
    }
  }

  @ParameterizedTest
  @EnumSource(names = {"SUPPORTS", "NOT_SUPPORTED"})
  void failingMethodWithoutATransactionKeepsItsMessage(Propagation propagation) {
    TransactionTemplate scope = new TransactionTemplate(app.getBean(JtaTransactionManager.class));
    scope.setPropagationBehavior(propagation.value());
    assertThrows(ArithmeticException.class, () -> scope.executeWithoutResult(status -> {
      send("kept");
      rollBack(app, () -> send("rolled back"));
      throw new ArithmeticException();
    }));
    assertEquals(Set.of("kept"), sent());
  }

  @Test
  void rollbackDiscardsAMessage() {
    rollBack(app, () -> send("rolled back"));
    commit(app, () -> send("committed"));
    send("outside");
    assertEquals(Set.of("committed", "outside"), sent());
  }

  @Test
  void hooksMaySendAfterTheTransactionHas() {
    Runnable work = () -> {
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void afterCompletion(int status) {
          send(status == STATUS_COMMITTED ? "completed" : "undone");
        }
      });
      send("work");
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void afterCommit() {
          send("after commit");
        }
      });
    };
    rollBack(app, work);
    assertEquals(Set.of("undone"), sent());
    commit(app, work);
    assertEquals(Set.of("work", "after commit", "completed"), sent());
  }

  @Test
  void brokersOwnTransactionMaySurroundOne() {
    new TransactionTemplate(new JmsTransactionManager(CONNECTIONS)).executeWithoutResult(status -> {
      commit(app, () -> send("inside"));
      send("afterwards");
      status.setRollbackOnly();
    });
    assertEquals(Set.of(), sent());
  }

  @Test
  void requestAndReplyWorkInATransaction() throws Exception {
    var replier = CompletableFuture.runAsync(() -> {
      JmsTemplate plain = new JmsTemplate(CONNECTIONS);
      plain.convertAndSend(assertDoesNotThrow(plain.receive(id)::getJMSReplyTo), "reply");
    }, task -> new Thread(task).start());
    commit(app, () -> assertNotNull(app.getBean(JmsTemplate.class).sendAndReceive(id, session -> session.createTextMessage("request"))));
    replier.get();
  }

  @ParameterizedTest
  @CsvSource({"transacted, false", "acknowledge-mode, client", "acknowledge-mode, auto"})
  void explicitSettingWins(String setting, String value) throws Exception {
    try (var explicit = start(Map.of("spring.jms.listener.session." + setting, value,
        "spring.jms.template.session." + setting, value, "spring.jms.listener.auto-startup", false), Idle.class)) {
      var container = explicit.getBean(JmsListenerEndpointRegistry.class).getListenerContainer("idle");
      assertFalse(((DefaultMessageListenerContainer) container).isSessionTransacted());
      rollBack(explicit, () -> explicit.getBean(JmsTemplate.class).convertAndSend(id, "survives"));
      assertEquals(Set.of("survives"), sent());
      if (setting.equals("transacted")) {
        assertDoesNotThrow(() -> explicit.getBeanFactory().initializeBean(new JmsTemplate(CONNECTIONS), "deliberate"));
      }
    }
  }

  @Test
  void untransactedTemplateOfTheApplicationIsRefused() {
    for (Object sender : List.of(new JmsTemplate(CONNECTIONS), new JmsMessagingTemplate(CONNECTIONS), JmsClient.create(CONNECTIONS))) {
      APPS.assertRefused("a rollback would not discard the messages of alerts", Map.of("spring.jms.template.session.transacted", true),
          beans -> beans.registerBean("alerts", Object.class, () -> sender));
    }
  }

  @Test
  void templateOfTheApplicationKeepsItsSettings() {
    JmsTemplate transacted = new JmsTemplate(CONNECTIONS);
    transacted.setSessionTransacted(true);
    JmsTemplate explicit = new JmsTemplate(CONNECTIONS);
    explicit.setSessionAcknowledgeModeName("DUPS_OK_ACKNOWLEDGE");
    app.getBeanFactory().initializeBean(transacted, "transacted");
    app.getBeanFactory().initializeBean(explicit, "explicit");
    rollBack(app, () -> transacted.convertAndSend(id, "rolled back"));
    rollBack(app, () -> explicit.convertAndSend(id, "survives"));
    assertEquals(Set.of("survives"), sent());
  }
}
