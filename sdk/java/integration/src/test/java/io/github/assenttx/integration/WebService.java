package io.github.assenttx.integration;

import org.springframework.boot.Banner;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;

/** Starts a web application on a free port, without the slow parts that a test does not need. */
@EnableAutoConfiguration
class WebService {
  // Each has the name for Spring Boot 3, and the name for Spring Boot 4.
  static final String WITHOUT_JPA = "spring.autoconfigure.exclude="
      + "org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration,"
      + "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration";
  static final String WITHOUT_DATABASE = "spring.autoconfigure.exclude="
      + "org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration,"
      + "org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration";

  @Bean
  SecurityFilterChain security(HttpSecurity http) throws Exception {
    return http.csrf(csrf -> csrf.disable()).build();
  }

  static SpringApplicationBuilder of(Servers servers, Class<?>... beans) {
    return new SpringApplicationBuilder(beans).sources(WebService.class).bannerMode(Banner.Mode.OFF).properties("logging.level.root=error",
        "server.address=127.0.0.1", "server.port=0", "server.shutdown=immediate", "spring.flyway.enabled=false",
        "spring.data.jpa.repositories.enabled=false", "spring.jpa.open-in-view=false", "spring.datasource.hikari.minimum-idle=1",
        "assent.endpoints=" + servers.coordinator.url());
  }

  static String url(ConfigurableApplicationContext context) {
    return "http://127.0.0.1:" + context.getEnvironment().getProperty("local.server.port");
  }
}
