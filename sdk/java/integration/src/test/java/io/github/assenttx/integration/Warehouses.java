package io.github.assenttx.integration;

import io.github.assenttx.jtarouter.Warehouse;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.util.ClassUtils;

/** Starts the guide's MyBatis application. */
final class Warehouses {
  static final String ORDERS = "CREATE TABLE purchase (id bigint PRIMARY KEY)";
  static final String STOCK = "CREATE TABLE item (id bigint PRIMARY KEY, quantity int NOT NULL CHECK (quantity >= 0))";
  private static final String BOOT4_JPA = "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration";
  /** Such an application does not have JPA on its class path, but the tests do. */
  private static final String JPA = ClassUtils.isPresent(BOOT4_JPA, null) ? BOOT4_JPA
      : "org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration";

  private Warehouses() {}

  static ConfigurableApplicationContext start(String ordersUrl, String stockUrl, String... properties) {
    return new SpringApplicationBuilder(Warehouse.class).bannerMode(Banner.Mode.OFF).web(WebApplicationType.NONE).properties(properties)
        .properties("spring.config.name=jtarouter", "logging.level.root=error", "spring.autoconfigure.exclude=" + JPA,
            "app.orders.url=" + ordersUrl, "app.stock.url=" + stockUrl).run();
  }
}
