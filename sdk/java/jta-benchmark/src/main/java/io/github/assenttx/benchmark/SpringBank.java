package io.github.assenttx.benchmark;

import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.Id;
import jakarta.persistence.LockModeType;
import jakarta.persistence.PersistenceContext;
import jakarta.transaction.TransactionManager;
import javax.sql.DataSource;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.Banner;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.jpa.EntityManagerFactoryBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.jta.JtaTransactionManager;

/** One Spring Boot application with two persistence units, which runs unchanged on either manager. */
@EnableAutoConfiguration
@Import(SpringBank.Teller.class)
class SpringBank {
  @Entity(name = "Account")
  static class Account {
    @Id
    int id;
    long balance;
  }

  static class Teller implements Transfer {
    @PersistenceContext(unitName = "first")
    private EntityManager first;
    @PersistenceContext(unitName = "second")
    private EntityManager second;

    @Override
    @Transactional
    public void run(int from, int to) {
      first.find(Account.class, from, LockModeType.PESSIMISTIC_WRITE).balance--;
      second.find(Account.class, to, LockModeType.PESSIMISTIC_WRITE).balance++;
    }
  }

  @Bean
  LocalContainerEntityManagerFactoryBean firstUnit(EntityManagerFactoryBuilder builder, @Qualifier("firstDs") DataSource source) {
    return unit(builder, source, "first");
  }

  @Bean
  LocalContainerEntityManagerFactoryBean secondUnit(EntityManagerFactoryBuilder builder, @Qualifier("secondDs") DataSource source) {
    return unit(builder, source, "second");
  }

  private static LocalContainerEntityManagerFactoryBean unit(EntityManagerFactoryBuilder builder, DataSource source, String name) {
    return builder.dataSource(source).managedTypes(PersistenceManagedTypes.of(Account.class.getName())).persistenceUnit(name).jta(true)
        .build();
  }

  static ConfigurableApplicationContext onNarayana(TransactionManager narayana, DataSource first, DataSource second) {
    return application(first, second).properties("assent.enabled=false").initializers((GenericApplicationContext context) ->
        context.registerBean("transactionManager", JtaTransactionManager.class,
            () -> new JtaTransactionManager(com.arjuna.ats.jta.UserTransaction.userTransaction(), narayana))).run();
  }

  static ConfigurableApplicationContext onAssent(String url, Server first, Server second) {
    return application(Managers.hikari(first), Managers.hikari(second)).run("--assent.endpoints=" + url,
        "--assent.databases.firstDs=" + first.service(), "--assent.databases.secondDs=" + second.service());
  }

  private static SpringApplicationBuilder application(DataSource first, DataSource second) {
    return new SpringApplicationBuilder(SpringBank.class).bannerMode(Banner.Mode.OFF)
        .properties("logging.level.root=warn", "spring.data.jpa.repositories.enabled=false")
        .initializers((GenericApplicationContext context) -> {
          context.registerBean("firstDs", DataSource.class, () -> first, definition -> definition.setPrimary(true));
          context.registerBean("secondDs", DataSource.class, () -> second);
        });
  }
}
