package io.github.assenttx.spring;

import io.github.assenttx.Operation;
import io.github.assenttx.TxOptions;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.Advisor;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Role;
import org.springframework.util.ClassUtils;

/** Keeps annotated methods from running without their transaction while Assent is disabled. */
@AutoConfiguration
@ConditionalOnProperty(name = "assent.enabled", havingValue = "false")
class DisabledAutoConfiguration {
  @Bean
  LocalCommits assentLocalCommits() {
    return new LocalCommits();
  }

  @Bean
  ReserveFirstTemplate assentReserveFirstTemplate() {
    return new ReserveFirstTemplate() {
      @Override
      public <T extends @Nullable Object, E extends Throwable> T execute(TxOptions options, List<Operation> operations, Work<T, E> work) {
        throw new IllegalStateException("ReserveFirstTemplate needs Assent, but assent.enabled is false");
      }
    };
  }

  @Bean
  @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
  static Advisor assentAdvisor() {
    return AssentInterceptor.advisor(invocation -> {
      throw new IllegalStateException(
          ClassUtils.getQualifiedMethodName(invocation.getMethod()) + " needs an Assent transaction, but assent.enabled is false");
    });
  }
}
