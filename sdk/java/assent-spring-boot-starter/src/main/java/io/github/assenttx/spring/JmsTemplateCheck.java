package io.github.assenttx.spring;

import jakarta.jms.Session;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.jms.core.JmsMessagingTemplate;
import org.springframework.jms.core.JmsTemplate;

/**
 * Refuses a JmsTemplate of the application whose messages would survive a rollback. A template does not say whether its "not transacted"
 * is deliberate, and some brokers have no transactions, so the check changes none.
 */
record JmsTemplateCheck(ConfigurableListableBeanFactory beans) implements BeanPostProcessor {
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (templateOf(bean) instanceof JmsTemplate template && !isSpringBoots(name)) {
      JtaCheck.require(template.isSessionTransacted() || template.getSessionAcknowledgeMode() != Session.AUTO_ACKNOWLEDGE,
          "a rollback would not discard the messages of " + name + ": call setSessionTransacted(true) on its JmsTemplate, or set "
              + JmsDefaults.TEMPLATE_TRANSACTED + "=false if that is deliberate");
    }
    return bean;
  }

  private static @Nullable Object templateOf(Object bean) {
    return switch (bean) {
      case JmsTemplate template -> template;
      case JmsMessagingTemplate messaging -> messaging.getJmsTemplate();
      default -> bean.getClass().getName().equals(PrivateMembers.JMS_CLIENT.owner()) ? PrivateMembers.JMS_CLIENT.read(bean) : null;
    };
  }

  /** Spring Boot's template follows the properties, which may name the default acknowledge mode. */
  private boolean isSpringBoots(String name) {
    return beans.containsBeanDefinition(name) && beans.getBeanDefinition(name).getFactoryBeanName() instanceof String configuration
        && configuration.startsWith("org.springframework.boot.");
  }
}
