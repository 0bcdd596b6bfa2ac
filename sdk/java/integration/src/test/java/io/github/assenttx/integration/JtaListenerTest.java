package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.github.assenttx.jtashop.OrderListener;
import java.net.URI;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.amqp.core.MessageBuilder;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.rabbit.annotation.EnableRabbit;
import org.springframework.amqp.rabbit.config.SimpleRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.connection.ConnectionFactory;
import org.springframework.amqp.rabbit.core.RabbitAdmin;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.transaction.RabbitTransactionManager;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;

/** Runs the guide's listener on RabbitMQ, with Spring's default of requeuing a message after any exception. */
@Timeout(300)
class JtaListenerTest {
  private static final List<String> DELIVERIES = new CopyOnWriteArrayList<>();

  @EnableRabbit
  static class Broker {
    @Bean
    CachingConnectionFactory broker() {
      return new CachingConnectionFactory(URI.create(System.getenv("ASSENT_TEST_RABBITMQ_URL")));
    }

    @Bean
    RabbitAdmin admin(ConnectionFactory broker) {
      return new RabbitAdmin(broker);
    }

    @Bean
    Queue orders() {
      return new Queue("orders");
    }

    /** A manager that uses no database may stay. */
    @Bean
    RabbitTransactionManager brokerTransactions(ConnectionFactory broker) {
      return new RabbitTransactionManager(broker);
    }

    @Bean
    SimpleRabbitListenerContainerFactory rabbitListenerContainerFactory(ConnectionFactory broker) {
      SimpleRabbitListenerContainerFactory factory = new SimpleRabbitListenerContainerFactory();
      factory.setConnectionFactory(broker);
      factory.setAdviceChain((MethodInterceptor) delivery -> {
        try {
          Object result = delivery.proceed();
          DELIVERIES.add("acknowledged");
          return result;
        } catch (RuntimeException e) {
          DELIVERIES.add("requeued");
          throw e;
        }
      });
      return factory;
    }
  }

  @Test
  void duplicateIsAcknowledgedAndWritesNothing() throws Exception {
    try (JtaServers fixture = new JtaServers()) {
      Postgres orders = fixture.add("orders-db", "SELECT 1");
      Postgres ledger = fixture.add("ledger-db", "SELECT 1");
      try (ConfigurableApplicationContext context = JtaSpringTest.shop(fixture, orders, ledger, Broker.class, OrderListener.class)
          .run("--management.health.rabbit.enabled=false")) {
        RabbitTemplate broker = new RabbitTemplate(context.getBean(ConnectionFactory.class));
        ledger.query("ALTER TABLE entry ADD CONSTRAINT closed CHECK (false)");
        send(broker, 5);
        Await.equal(true, () -> DELIVERIES.contains("requeued"));
        ledger.query("ALTER TABLE entry DROP CONSTRAINT closed");
        Await.equal(true, () -> DELIVERIES.contains("acknowledged"));

        DELIVERIES.clear();
        send(broker, 5); // which reaches the commit
        send(broker, -5); // which fails on a constraint first
        Await.equal(List.of("acknowledged", "acknowledged"), () -> DELIVERIES);
        assertEquals(List.of("5"), orders.query("SELECT cents FROM purchase"));
        assertEquals(List.of("5"), ledger.query("SELECT cents FROM entry"));
      }
    }
  }

  private static void send(RabbitTemplate broker, long cents) {
    broker.send("orders", MessageBuilder.withBody(new byte[0]).setHeader("order", 1L).setHeader("cents", cents).build());
  }
}
