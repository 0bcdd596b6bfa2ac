package io.github.assenttx.jtashop;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.jtashop.ledger.Entry;
import io.github.assenttx.jtashop.orders.Purchase;
import javax.sql.DataSource;
import org.flywaydb.core.Flyway;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Primary;
import org.springframework.data.jpa.repository.config.EnableJpaRepositories;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;

/** The application of the guide "Coming from JTA". Its settings are in jtashop.properties. */
@EnableAutoConfiguration
@Import({Shop.Orders.class, Shop.Ledger.class, Checkout.class})
public class Shop {
  @EnableJpaRepositories(basePackageClasses = Purchase.class, entityManagerFactoryRef = "ordersUnit")
  static class Orders {
    @Bean
    @Primary
    @ConfigurationProperties("app.orders")
    HikariDataSource ordersDs() {
      return new HikariDataSource();
    }

    @Bean
    @Primary
    LocalContainerEntityManagerFactoryBean ordersUnit(DataSource source) {
      return unit(source, Purchase.class);
    }
  }

  @EnableJpaRepositories(basePackageClasses = Entry.class, entityManagerFactoryRef = "ledgerUnit")
  static class Ledger {
    @Bean
    @ConfigurationProperties("app.ledger")
    HikariDataSource ledgerDs() {
      return new HikariDataSource();
    }

    @Bean
    LocalContainerEntityManagerFactoryBean ledgerUnit(@Qualifier("ledgerDs") DataSource source) {
      return unit(source, Entry.class);
    }
  }

  public static LocalContainerEntityManagerFactoryBean unit(DataSource source, Class<?> entity) {
    var unit = new LocalContainerEntityManagerFactoryBean();
    unit.setJtaDataSource(source);
    unit.setPackagesToScan(entity.getPackageName());
    unit.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    return unit;
  }

  @Bean(initMethod = "migrate")
  Flyway ordersMigrations(DataSource source) {
    return Flyway.configure().dataSource(source).locations("db/orders").load();
  }

  @Bean(initMethod = "migrate")
  Flyway ledgerMigrations(@Qualifier("ledgerDs") DataSource source) {
    return Flyway.configure().dataSource(source).locations("db/ledger").load();
  }
}
