package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;
import org.springframework.web.servlet.HandlerAdapter;

/** Installs {@link ControllerAdapter}. It requires other adapter beans, because the first one turns off a DispatcherServlet's defaults. */
@AutoConfiguration(after = AssentAutoConfiguration.class, afterName = {
    "org.springframework.boot.autoconfigure.web.servlet.WebMvcAutoConfiguration",
    "org.springframework.boot.webmvc.autoconfigure.WebMvcAutoConfiguration"})
@ConditionalOnClass(HandlerAdapter.class)
@ConditionalOnBean({AssentAutoConfiguration.class, HandlerAdapter.class})
class UnjoinedWritesAutoConfiguration {
  @Bean
  ControllerAdapter assentControllerAdapter(ObjectProvider<Assent> assent) {
    return new ControllerAdapter(assent::getObject);
  }
}
