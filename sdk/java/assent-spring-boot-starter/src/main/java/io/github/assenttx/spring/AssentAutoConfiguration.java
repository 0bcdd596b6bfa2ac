package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Codec;
import io.github.assenttx.Database;
import io.github.assenttx.Jackson2Codec;
import io.github.assenttx.Jackson3Codec;
import io.github.assenttx.Participant;
import jakarta.servlet.DispatcherType;
import java.lang.System.Logger.Level;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.Advisor;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.AnyNestedCondition;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindHandlerAdvisor;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.cloud.openfeign.FeignBuilderCustomizer;
import org.springframework.cloud.openfeign.FeignCircuitBreaker;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.DependsOn;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.annotation.Role;
import org.springframework.core.Ordered;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.util.ClassUtils;

/** Provides the {@link Assent} client and activates the annotations. It neither replaces nor wraps any bean of the application. */
@AutoConfiguration
@ConditionalOnProperty(name = "assent.enabled", matchIfMissing = true)
@Import(HealthConfiguration.class)
@EnableConfigurationProperties(AssentProperties.class)
public class AssentAutoConfiguration {
  AssentAutoConfiguration() {}

  @Bean
  @ConditionalOnMissingBean
  Assent assent(AssentProperties properties, ObjectProvider<Database> database, Codec codec, ObjectProvider<AssentCustomizer> customizers) {
    Assent.Builder builder = client(properties, codec);
    if (properties.own() != null) {
      database.getObject().checkOwnBranches();
      builder.own(properties.own(), database.getObject());
    }
    customizers.orderedStream().forEach(customizer -> customizer.customize(builder));
    Assent assent = builder.build();
    System.getLogger("io.github.assenttx").log(Level.INFO, "Assent's endpoints are " + assent.endpoints());
    return assent;
  }

  static Assent.Builder client(AssentProperties properties, Codec codec) {
    Assent.Builder builder = Assent.builder().codec(codec)
        .failFast(properties.failFast()).returnEarly(properties.returnEarly()).reserveFirstLimit(properties.reserveFirstLimit())
        .trackSavepoints(properties.trackSavepoints()).lateConstraints(properties.lateConstraints());
    return properties.endpoints().isEmpty() ? builder : builder.endpoints(properties.endpoints().toArray(String[]::new));
  }

  @Bean
  @Lazy // a client without an own branch needs no database
  @ConditionalOnMissingBean
  Database assentDatabase(AssentProperties properties, DataSource source, PlatformTransactionManager manager, BeanFactory beans) {
    Database database = Database.of(source, new BranchTransactions(source, manager, beans));
    if (properties.isolation() != null) {
      database = database.withIsolation(properties.isolation());
    }
    return properties.poolSize() == null ? database : database.withPoolSize(properties.poolSize());
  }

  @Bean
  @Lazy(false) // the listener must see a transaction begin
  @ConditionalOnProperty("assent.decided-by")
  LocalCommits assentLocalCommits(Assent assent, AssentProperties properties, DataSource source, PlatformTransactionManager manager,
      BeanFactory beans) {
    if (!(manager instanceof ConfigurableTransactionManager configurable)) {
      throw new IllegalStateException("assent.decided-by needs a transaction manager with listeners, such as those for JDBC and JPA");
    }
    List<TransactionExecutionListener> listeners = new ArrayList<>(configurable.getTransactionExecutionListeners()); // may be immutable
    BoundConnections connections = new BoundConnections(source, manager, properties.failFast());
    LazyConnections lazy = new LazyConnections(source);
    listeners.add(new LocalCommitListener(assent, manager, connections, properties, cacheCheck(beans, source), lazy));
    configurable.setTransactionExecutionListeners(listeners);
    return new LocalCommits();
  }

  @Bean
  @Lazy // a test that replaces LocalCommits may have no database
  @DependsOn("assentLocalCommits") // which installs the listener
  @ConditionalOnProperty("assent.decided-by")
  ReserveFirstTemplate assentReserveFirstTemplate(Assent assent, AssentProperties properties, DataSource source,
      PlatformTransactionManager manager) {
    return new ManagedReserveFirst(assent, properties, source, manager);
  }

  @Bean
  @ConditionalOnMissingBean
  Codec assentCodec(BeanFactory beans) {
    Codec codec = isPresent("tools.jackson.databind.ObjectMapper") ? Jackson3.ofApplication(beans) : null;
    if (codec == null && isPresent("com.fasterxml.jackson.databind.ObjectMapper")) {
      return Jackson2.ofApplicationOrDefault(beans);
    }
    if (codec == null && !isPresent("tools.jackson.databind.ObjectMapper")) {
      throw new IllegalStateException("payloads need a codec: add jackson-databind to the class path, or define a Codec bean");
    }
    return codec == null ? new Jackson3Codec() : codec;
  }

  @Bean
  @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
  static Advisor assentAdvisor(ConfigurableListableBeanFactory beans) {
    return AssentInterceptor.advisor(new AssentInterceptor(beans));
  }

  @Bean
  @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
  static ConfigurationPropertiesBindHandlerAdvisor assentPropertyCheck() {
    return PropertyCheck::new;
  }

  @Bean
  static AdvicePlacement assentAdvicePlacement(BeanFactory beans) {
    return new AdvicePlacement(beans);
  }

  @Bean
  static ApplicationDatabases assentApplicationDatabases(BeanFactory beans) {
    return new ApplicationDatabases(beans);
  }

  @Bean
  static Propagations assentPropagations(BeanFactory beans) {
    return new Propagations(beans);
  }

  @Bean
  static BeanPostProcessor assentSeparateWrites(Propagations propagations) {
    return SeparateWritesListener.onEachManager(propagations);
  }

  @Bean
  SmartInitializingSingleton assentAnnotationCheck(ConfigurableListableBeanFactory beans, AssentProperties properties,
      ApplicationDatabases databases) {
    return () -> {
      if (!properties.enabled()) { // "no" or "off", which the conditions do not recognize
        throw new IllegalStateException("assent.enabled must be true or false");
      }
      List<AnnotatedMethod> methods = AnnotatedMethod.findAll(beans);
      methods.forEach(method -> method.check(beans, properties));
      if (methods.stream().anyMatch(AnnotatedMethod::hasOwnBranch)) {
        databases.requireManaged(beans.getBean(Assent.class));
      }
      if (beans.containsSingleton("assentDatabase") || properties.decidedBy() != null) {
        beans.getBeanProvider(DataSource.class).ifUnique(source -> cacheCheck(beans, source).run());
      }
    };
  }

  static Runnable cacheCheck(BeanFactory beans, DataSource source) {
    return isPresent("org.apache.ibatis.session.SqlSessionFactory") ? new MyBatisCheck(beans, source) : () -> {};
  }

  static boolean isPresent(String className) {
    return ClassUtils.isPresent(className, AssentAutoConfiguration.class.getClassLoader());
  }

  // Each version of Jackson has a class of its own, which is loaded only if that version is present.
  private static final class Jackson2 {
    static Codec ofApplicationOrDefault(BeanFactory beans) {
      var mapper = beans.getBeanProvider(com.fasterxml.jackson.databind.ObjectMapper.class).getIfUnique();
      return mapper == null ? new Jackson2Codec() : new Jackson2Codec(mapper);
    }
  }

  private static final class Jackson3 {
    static @Nullable Codec ofApplication(BeanFactory beans) {
      var mapper = beans.getBeanProvider(tools.jackson.databind.json.JsonMapper.class).getIfUnique();
      return mapper == null ? null : new Jackson3Codec(mapper);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.flywaydb.core.Flyway")
  @ConditionalOnExpression("'${assent.own:}${assent.decided-by:}${assent.participant.name:}' != ''")
  static class FlywayConfiguration {
    @Bean
    static FlywayHistory assentFlywayHistory() {
      return new FlywayHistory();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.cloud.openfeign.FeignCircuitBreaker")
  static class FeignConfiguration {
    /** It adds no header. Only the clients that have an {@link AssentFeignInterceptor} send one. */
    @Bean
    FeignBuilderCustomizer assentFeignCalls() {
      return builder -> {
        if (builder instanceof FeignCircuitBreaker.Builder) {
          builder.addCapability(new FeignCalls.Carrier());
        }
      };
    }
  }

  /** Matches if something can serve the participant's routes. */
  static class HasServer extends AnyNestedCondition {
    HasServer() {
      super(ConfigurationPhase.PARSE_CONFIGURATION);
    }

    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
    static class Servlets {}

    @ConditionalOnProperty("assent.participant.listen")
    static class Separate {}
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnProperty("assent.participant.name")
  @Conditional(HasServer.class)
  static class ParticipantConfiguration {
    @Bean
    @Lazy(false)
    Participant assentParticipant(ConfigurableListableBeanFactory beans, AssentProperties properties, Database database, Codec codec,
        ApplicationDatabases databases) {
      databases.requireManaged(database);
      AssentProperties.Service service = properties.participant();
      if (!service.path().matches("(/[A-Za-z0-9._~-]+)+")) {
        throw new IllegalStateException("assent.participant.path must look like /assent");
      }
      Participant.Builder builder = Participant.builder(Objects.requireNonNull(service.name()), database).codec(codec);
      if (service.keyFile() != null) {
        builder.keyFile(Path.of(service.keyFile()));
      }
      if (service.zone() != null) {
        builder.zone(service.zone());
      }
      if (service.unsigned()) {
        builder.unsigned();
      }
      AnnotatedMethod.findAll(beans).forEach(method -> method.addTo(builder, beans));
      return builder.build();
    }

    @Bean
    InstanceLifecycle assentInstance(ConfigurableApplicationContext context, AssentProperties properties) {
      return new InstanceLifecycle(context, properties.participant());
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  static class ServletConfiguration {
    /** Just before Spring Security, whose filter has the order -100. */
    private static final int BEFORE_SECURITY = -101;

    @Bean
    FilterRegistrationBean<UnjoinedFilter> assentUnjoinedRequests(ObjectProvider<Assent> assent, AssentProperties properties) {
      var filter = new FilterRegistrationBean<>(new UnjoinedFilter(assent, properties.unjoinedRequests()));
      filter.setDispatcherTypes(DispatcherType.REQUEST, DispatcherType.ASYNC); // the second dispatch sends an asynchronous result
      return filter;
    }

    /** A filter, because a SecurityFilterChain for these routes would turn off the default chain that protects all others. */
    @Bean
    @ConditionalOnProperty("assent.participant.name")
    FilterRegistrationBean<ParticipantFilter> assentRoutes(ObjectProvider<Participant> participant, AssentProperties properties) {
      AssentProperties.Service service = properties.participant();
      FilterRegistrationBean<ParticipantFilter> filter = new FilterRegistrationBean<>(new ParticipantFilter(participant, service.path()));
      boolean signed = service.keyFile() != null || !System.getenv().getOrDefault("ASSENT_SERVICE_KEY_FILE", "").isBlank();
      filter.setOrder(signed ? BEFORE_SECURITY : Ordered.LOWEST_PRECEDENCE);
      filter.addUrlPatterns(service.path() + "/*");
      filter.setEnabled(service.listen() == null);
      return filter;
    }
  }
}
