package io.github.assenttx.spring;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.Map;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jms.core.JmsTemplate;

/**
 * Makes Spring Boot's JmsTemplate transacted, so that a rollback discards its messages as under XA. {@link AssentJtaTransactionManager}
 * does the same for listeners. An application that sets {@code transacted} or an acknowledge mode keeps what it has set.
 */
record JmsDefaults(ConfigurableEnvironment environment) implements BeanFactoryPostProcessor {
  private static final String TEMPLATE_TRANSACTED = "spring.jms.template.session.transacted";

  @Override
  public void postProcessBeanFactory(ConfigurableListableBeanFactory beans) {
    Map<String, Object> defaults = new HashMap<>();
    if (isAnySet("spring.jms.listener.session.acknowledge-mode", "spring.jms.listener.acknowledge-mode")) {
      defaults.put("spring.jms.listener.session.transacted", false);
    }
    if (!isAnySet(TEMPLATE_TRANSACTED, "spring.jms.template.session.acknowledge-mode")) {
      defaults.put(TEMPLATE_TRANSACTED, true);
      beans.addBeanPostProcessor(new TemplateWarning());
    }
    environment.getPropertySources().addLast(new MapPropertySource("assentJmsDefaults", defaults));
  }

  private boolean isAnySet(String... names) {
    return Stream.of(names).anyMatch(name -> Binder.get(environment).bind(name, String.class).isBound());
  }

  /** A template that the application builds cannot get a default, because it does not say whether its setting is deliberate. */
  private static final class TemplateWarning implements BeanPostProcessor {
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
      if (bean instanceof JmsTemplate template && !template.isSessionTransacted()) {
        System.getLogger("io.github.assenttx").log(Level.WARNING, "the messages of the JmsTemplate " + name + " will survive a rollback: "
            + "call setSessionTransacted(true). If that is deliberate, set " + TEMPLATE_TRANSACTED + " to silence this warning");
      }
      return bean;
    }
  }
}
