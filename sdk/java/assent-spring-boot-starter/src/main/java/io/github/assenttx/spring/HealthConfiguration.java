package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import java.util.Map;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;

/** Offers the {@link HealthCheck} to Actuator. Spring Boot 4 has moved the types for this. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnExpression("${management.health.assent.enabled:${management.health.defaults.enabled:true}}")
class HealthConfiguration {
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.boot.actuate.health.HealthIndicator")
  static class Boot3 {
    @Bean
    @ConditionalOnMissingBean(name = "assentHealthIndicator")
    org.springframework.boot.actuate.health.HealthIndicator assentHealthIndicator(Assent assent,
        ObjectProvider<InstanceLifecycle> instance, ObjectProvider<JtaLifecycle> jta, Environment environment) {
      HealthCheck check = new HealthCheck(assent, instance, jta, environment);
      return () -> {
        Map<String, Boolean> checks = check.run();
        return org.springframework.boot.actuate.health.Health.status(check.status(checks)).withDetails(checks).build();
      };
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.boot.health.contributor.HealthIndicator")
  static class Boot4 {
    @Bean
    @ConditionalOnMissingBean(name = "assentHealthIndicator")
    org.springframework.boot.health.contributor.HealthIndicator assentHealthIndicator(Assent assent,
        ObjectProvider<InstanceLifecycle> instance, ObjectProvider<JtaLifecycle> jta, Environment environment) {
      HealthCheck check = new HealthCheck(assent, instance, jta, environment);
      return () -> {
        Map<String, Boolean> checks = check.run();
        return org.springframework.boot.health.contributor.Health.status(check.status(checks)).withDetails(checks).build();
      };
    }
  }
}
