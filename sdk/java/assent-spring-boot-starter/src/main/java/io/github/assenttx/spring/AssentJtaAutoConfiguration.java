package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.JtaManager;
import java.time.Duration;
import java.util.List;
import java.util.function.Supplier;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.transaction.TransactionManager;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.function.SingletonSupplier;

/** Lets a plain {@code @Transactional} span the DataSources that {@code assent.databases} names. */
@AutoConfiguration(beforeName = { // Spring Boot 3, and then Spring Boot 4
    "org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration",
    "org.springframework.boot.autoconfigure.jdbc.DataSourceTransactionManagerAutoConfiguration",
    "org.springframework.boot.autoconfigure.transaction.TransactionAutoConfiguration",
    "org.springframework.boot.autoconfigure.transaction.jta.JtaAutoConfiguration",
    "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration",
    "org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration",
    "org.springframework.boot.transaction.autoconfigure.TransactionAutoConfiguration",
    "org.springframework.boot.transaction.jta.autoconfigure.JtaAutoConfiguration"})
@Conditional(AssentJtaAutoConfiguration.HasDatabases.class)
class AssentJtaAutoConfiguration {
  private static final List<String> CUSTOMIZERS = List.of(
      "org.springframework.boot.autoconfigure.transaction.TransactionManagerCustomizers",
      "org.springframework.boot.transaction.autoconfigure.TransactionManagerCustomizers");

  @Bean
  static NamedDatabases assentDatabases(Environment environment, ConfigurableListableBeanFactory beans) {
    return new NamedDatabases(environment, beans);
  }

  /** The client is looked up late, because its customizers may need a DataSource. */
  @Bean
  static JtaManager assentJtaManager(NamedDatabases databases, ObjectProvider<Assent> provider, Environment environment) {
    Supplier<Assent> assent = SingletonSupplier.of(() -> provider.getIfAvailable(() -> {
      throw new IllegalStateException("a transaction that writes to several databases needs Assent, but assent.enabled is false");
    }));
    JtaManager.Builder builder = JtaManager.builder(assent).observers(AssentJtaTransactionManager::beginCheck);
    Binder.get(environment).bind("assent.deadline", Duration.class).ifBound(builder::submissionDeadline);
    databases.addTo(builder);
    return builder.build();
  }

  /** If the application has a bean of this name, {@link JtaCheck} says what to do. */
  @Bean
  @Primary
  @ConditionalOnMissingBean(name = "transactionManager")
  AssentJtaTransactionManager transactionManager(JtaManager jta, BeanFactory beans) {
    AssentJtaTransactionManager manager = new AssentJtaTransactionManager(jta);
    for (String name : CUSTOMIZERS) { // which apply spring.transaction.* and the beans that are listeners
      if (AssentAutoConfiguration.isPresent(name)) {
        Class<?> type = ClassUtils.resolveClassName(name, getClass().getClassLoader());
        beans.getBeanProvider(type).ifAvailable(customizers -> ReflectionUtils.invokeMethod(
            ClassUtils.getMethod(type, "customize", TransactionManager.class), customizers, manager));
      }
    }
    return manager;
  }

  @Bean
  @ConditionalOnProperty(name = "assent.enabled", matchIfMissing = true)
  LocalCommits assentJtaCommits(JtaManager jta) {
    return new JtaLocalCommits(jta);
  }

  @Bean
  JtaLifecycle assentJtaLifecycle(JtaManager jta, NamedDatabases databases, ConfigurableListableBeanFactory beans) {
    return new JtaLifecycle(jta, new JtaCheck(jta, databases, beans), beans.getBeanProvider(Assent.class));
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = {"org.hibernate.Session", "org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean"})
  static class HibernateConfiguration {
    @Bean
    static HibernateJta assentHibernateJta(ObjectProvider<JtaManager> jta) {
      return new HibernateJta(jta);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = {"jakarta.jms.Session", "org.springframework.jms.core.JmsTemplate"})
  static class JmsConfiguration {
    @Bean
    static JmsDefaults assentJmsDefaults(ConfigurableEnvironment environment) {
      return new JmsDefaults(environment);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.flywaydb.core.Flyway")
  static class FlywayConfiguration {
    @Bean
    static FlywayHistory assentJtaFlywayHistory() {
      return new FlywayHistory();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "io.micrometer.core.instrument.binder.MeterBinder")
  static class MetricsConfiguration {
    @Bean
    JtaMetrics assentJtaMetrics(JtaManager jta) {
      return new JtaMetrics(jta);
    }
  }

  static final class HasDatabases implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
      return !NamedDatabases.read(context.getEnvironment()).isEmpty();
    }
  }
}
