package io.github.assenttx.spring;

import java.util.HashMap;
import java.util.Map;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/**
 * Makes Spring Boot's JmsTemplate transacted, so that a rollback discards its messages as under XA. {@link AssentJtaTransactionManager}
 * does the same for listeners. An application that sets {@code transacted} or an acknowledge mode keeps what it has set.
 */
record JmsDefaults(ConfigurableEnvironment environment) implements BeanFactoryPostProcessor {
  static final String TEMPLATE_TRANSACTED = "spring.jms.template.session.transacted";

  @Override
  public void postProcessBeanFactory(ConfigurableListableBeanFactory beans) {
    Map<String, Object> defaults = new HashMap<>();
    if (isAnySet("spring.jms.listener.session.acknowledge-mode", "spring.jms.listener.acknowledge-mode")) {
      defaults.put("spring.jms.listener.session.transacted", false);
    }
    if (!isAnySet("spring.jms.template.session.acknowledge-mode")) {
      defaults.put(TEMPLATE_TRANSACTED, true);
    }
    environment.getPropertySources().addLast(new MapPropertySource("assentJmsDefaults", defaults));
    if (Binder.get(environment).bind(TEMPLATE_TRANSACTED, Boolean.class).orElse(true)) {
      beans.addBeanPostProcessor(new JmsTemplateCheck(beans));
    }
  }

  private boolean isAnySet(String... names) {
    return Stream.of(names).anyMatch(name -> Binder.get(environment).bind(name, String.class).isBound());
  }
}
