package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Codec;
import io.github.assenttx.Database;
import io.github.assenttx.Participant;
import java.util.List;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.ApplicationArguments;
import org.springframework.boot.ApplicationContextFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.WebApplicationType;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.datasource.SimpleDriverDataSource;

/** Steps of a deployment's pipeline, which run without starting the application. */
public final class Deployment {
  private Deployment() {}

  /** A context that creates a bean only when it is requested, and starts nothing. */
  private static final class IdleContext extends AnnotationConfigApplicationContext {
    @Override
    protected void finishBeanFactoryInitialization(ConfigurableListableBeanFactory beans) {}

    @Override
    protected void finishRefresh() {}
  }

  /**
   * Describes each pending undo and message that the application's annotated methods could not take, or would take without a field. It
   * takes the arguments of {@link SpringApplication#run(Class, String...)}, but creates only the client and the codec. So it does not
   * connect to the database, migrate it, listen or register. See {@link Participant.Builder#checkPending}.
   */
  public static List<String> checkPending(Class<?> application, String... arguments) {
    SpringApplication loader = new SpringApplication(application) {
      @Override
      protected void afterRefresh(ConfigurableApplicationContext context, ApplicationArguments ignored) {
        throw new AbandonedRunException(context); // before the application's runners, and its listeners for a start
      }
    };
    loader.setWebApplicationType(WebApplicationType.NONE);
    loader.setApplicationContextFactory(ApplicationContextFactory.of(IdleContext::new));
    try {
      loader.run(arguments).close();
      throw new IllegalStateException("the application has started");
    } catch (SpringApplication.AbandonedRunException e) {
      try (ConfigurableApplicationContext context = e.getApplicationContext()) {
        if (context == null) {
          throw e;
        }
        return check(context.getBeanFactory());
      }
    }
  }

  private static List<String> check(ConfigurableListableBeanFactory beans) {
    AssentProperties properties = beans.getBean(AssentProperties.class);
    String name = properties.participant().name();
    if (name == null) {
      throw new IllegalStateException("checking pending work needs the setting assent.participant.name");
    }
    Codec codec = beans.getBean(Codec.class);
    Participant.Builder builder = Participant.builder(name, Database.of(new SimpleDriverDataSource())).codec(codec);
    AnnotatedMethod.findAll(beans).forEach(method -> method.addTo(builder, beans));
    if (properties.own() == null) {
      return builder.checkPending(beans.getBean(Assent.class));
    }
    Assent.Builder client = AssentAutoConfiguration.client(properties, codec); // the bean would check its database
    beans.getBeanProvider(AssentCustomizer.class).orderedStream().forEach(customizer -> customizer.customize(client));
    return builder.checkPending(client.build());
  }
}
