package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Reports whether the coordinator is ready and the participant is registered. Spring Boot 4 has moved the types for this. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnExpression("${management.health.assent.enabled:${management.health.defaults.enabled:true}}")
class HealthConfiguration {
  private static Map<String, Boolean> checks(Assent assent, ObjectProvider<InstanceLifecycle> instance) {
    Map<String, Boolean> checks = new TreeMap<>(Map.of("coordinatorReady", assent.isReady()));
    instance.ifAvailable(lifecycle -> {
      if (lifecycle.isRunning()) {
        checks.put("registered", lifecycle.isRegistered());
      }
    });
    return checks;
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.boot.actuate.health.HealthIndicator")
  static class Boot3 {
    @Bean
    @ConditionalOnMissingBean(name = "assentHealthIndicator")
    org.springframework.boot.actuate.health.HealthIndicator assentHealthIndicator(Assent assent,
        ObjectProvider<InstanceLifecycle> instance) {
      return () -> {
        Map<String, Boolean> checks = checks(assent, instance);
        String status = checks.containsValue(false) ? "DOWN" : "UP";
        return org.springframework.boot.actuate.health.Health.status(status).withDetails(checks).build();
      };
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.boot.health.contributor.HealthIndicator")
  static class Boot4 {
    @Bean
    @ConditionalOnMissingBean(name = "assentHealthIndicator")
    org.springframework.boot.health.contributor.HealthIndicator assentHealthIndicator(Assent assent,
        ObjectProvider<InstanceLifecycle> instance) {
      return () -> {
        Map<String, Boolean> checks = checks(assent, instance);
        String status = checks.containsValue(false) ? "DOWN" : "UP";
        return org.springframework.boot.health.contributor.Health.status(status).withDetails(checks).build();
      };
    }
  }
}
