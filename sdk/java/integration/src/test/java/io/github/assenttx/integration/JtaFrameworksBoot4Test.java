package io.github.assenttx.integration;

import static io.github.assenttx.integration.JtaApplications.insert;
import static io.github.assenttx.integration.JtaApplications.source;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.zaxxer.hikari.HikariDataSource;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.hibernate.SessionFactory;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.batch.core.BatchStatus;
import org.springframework.batch.core.configuration.support.MapJobRegistry;
import org.springframework.batch.core.job.Job;
import org.springframework.batch.core.job.builder.JobBuilder;
import org.springframework.batch.core.job.parameters.JobParameters;
import org.springframework.batch.core.launch.support.TaskExecutorJobOperator;
import org.springframework.batch.core.repository.JobRepository;
import org.springframework.batch.core.repository.support.JdbcJobRepositoryFactoryBean;
import org.springframework.batch.core.step.Step;
import org.springframework.batch.core.step.builder.StepBuilder;
import org.springframework.batch.infrastructure.repeat.RepeatStatus;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.io.ClassPathResource;
import org.springframework.orm.jpa.hibernate.HibernateTransactionManager;
import org.springframework.orm.jpa.hibernate.LocalSessionFactoryBean;
import org.springframework.transaction.jta.JtaTransactionManager;

/** Tests the JTA manager with Hibernate's own SessionFactory and with Spring Batch, whose packages differ under Spring Boot 3. */
@Timeout(300)
class JtaFrameworksBoot4Test {
  @RegisterExtension
  static final JtaApplications APPS = new JtaApplications();

  @Entity(name = "native_item")
  @Table(schema = "small", name = "item")
  static class Item {
    @Id
    String id;
  }

  private static void addSessions(AnnotationConfigApplicationContext app, String bean, String source, boolean jta) {
    app.registerBean(bean, LocalSessionFactoryBean.class, () -> {
      LocalSessionFactoryBean factory = new LocalSessionFactoryBean();
      factory.setDataSource(source(app, source));
      factory.setAnnotatedClasses(Item.class);
      if (jta) {
        factory.setJtaTransactionManager(app.getBean(JtaTransactionManager.class));
      }
      return factory;
    });
  }

  private static void addManager(AnnotationConfigApplicationContext app, String sessions) {
    app.registerBean("local", HibernateTransactionManager.class,
        () -> new HibernateTransactionManager(app.getBean(sessions, SessionFactory.class)));
  }

  @Test
  void sessionFactoryTakesPartOrIsExcluded() throws Exception {
    try (var app = APPS.start(Map.of("assent.databases.replica", "-"), beans -> {
      addSessions(beans, "sessions", "ledgerDs", true);
      beans.registerBean("replica", HikariDataSource.class, () -> APPS.ledger.pool(1));
      addSessions(beans, "reports", "replica", false);
      addManager(beans, "reports");
    })) {
      APPS.assertAtomic(app, id -> {
        insert(source(app, "ordersDs"), id);
        Item item = new Item();
        item.id = id;
        app.getBean("sessions", SessionFactory.class).getCurrentSession().persist(item);
      });
    }
  }

  @Test
  void sessionFactoryThatCommitsByItselfStopsTheApplication() {
    APPS.assertRefused("call setJtaTransactionManager", Map.of(), beans -> addSessions(beans, "sessions", "ledgerDs", false));
    APPS.assertRefused("the transaction manager local would commit", Map.of(), beans -> {
      addSessions(beans, "sessions", "ledgerDs", true);
      addManager(beans, "sessions");
    });
  }

  /** Spring Batch creates a job's execution at the level SERIALIZABLE. */
  @Test
  void batchJobCommitsEachStepInBothDatabases() throws Exception {
    APPS.orders.query("SET search_path = small;"
        + new ClassPathResource("org/springframework/batch/core/schema-postgresql.sql").getContentAsString(StandardCharsets.UTF_8));
    try (var app = APPS.start(Map.of(), beans -> beans.registerBean(JdbcJobRepositoryFactoryBean.class, () -> {
      JdbcJobRepositoryFactoryBean factory = new JdbcJobRepositoryFactoryBean();
      factory.setDataSource(source(beans, "ordersDs"));
      factory.setTablePrefix("small.BATCH_");
      factory.setTransactionManager(beans.getBean(JtaTransactionManager.class));
      return factory;
    }))) {
      JobRepository repository = app.getBean(JobRepository.class);
      Function<String, Step> step = id -> new StepBuilder(id, repository).tasklet((contribution, chunk) -> {
        insert(source(app, "ordersDs"), id);
        insert(source(app, "ledgerDs"), id);
        if (id.equals("failing step")) {
          throw new ArithmeticException();
        }
        return RepeatStatus.FINISHED;
      }, app.getBean(JtaTransactionManager.class)).build();
      Job job = new JobBuilder("job", repository).start(step.apply("good step")).next(step.apply("failing step")).build();
      TaskExecutorJobOperator operator = new TaskExecutorJobOperator();
      operator.setJobRepository(repository);
      operator.setJobRegistry(new MapJobRegistry());
      operator.afterPropertiesSet();
      assertEquals(BatchStatus.FAILED, operator.start(job, new JobParameters()).getStatus());
      assertEquals(List.of("COMPLETED", "FAILED"), APPS.orders.query("SELECT status FROM small.batch_step_execution ORDER BY 1"));
      assertEquals("orders ledger", APPS.stored("good step"));
      assertEquals("", APPS.stored("failing step"));
    }
  }
}
