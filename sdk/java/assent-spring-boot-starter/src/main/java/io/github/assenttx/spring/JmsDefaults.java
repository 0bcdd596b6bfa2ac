package io.github.assenttx.spring;

import jakarta.jms.Session;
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
 * Makes each JmsTemplate bean transacted, so that a rollback discards its messages as under XA. {@link AssentJtaTransactionManager}
 * does the same for listeners. An application that sets {@code transacted} or an acknowledge mode keeps what it has set.
 */
record JmsDefaults(ConfigurableEnvironment environment) implements BeanFactoryPostProcessor {
  @Override
  public void postProcessBeanFactory(ConfigurableListableBeanFactory beans) {
    if (isAnySet("spring.jms.listener.session.acknowledge-mode", "spring.jms.listener.acknowledge-mode")) {
      environment.getPropertySources()
          .addLast(new MapPropertySource("assentJmsDefaults", Map.of("spring.jms.listener.session.transacted", false)));
    }
    if (!isAnySet("spring.jms.template.session.transacted", "spring.jms.template.session.acknowledge-mode")) {
      beans.addBeanPostProcessor(new TransactedTemplates());
    }
  }

  private boolean isAnySet(String... names) {
    return Stream.of(names).anyMatch(name -> Binder.get(environment).bind(name, String.class).isBound());
  }

  /** A template does not say whether its own "not transacted" is deliberate, so only an acknowledge mode counts as its setting. */
  private static final class TransactedTemplates implements BeanPostProcessor {
    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
      if (bean instanceof JmsTemplate template && template.getSessionAcknowledgeMode() == Session.AUTO_ACKNOWLEDGE) {
        template.setSessionTransacted(true);
      }
      return bean;
    }
  }
}
