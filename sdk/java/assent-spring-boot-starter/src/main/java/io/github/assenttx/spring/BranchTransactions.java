package io.github.assenttx.spring;

import io.github.assenttx.LocalTransaction;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.transaction.PlatformTransactionManager;

/** Begins the branches of a {@link io.github.assenttx.Database} under Spring's transaction manager. */
final class BranchTransactions implements LocalTransaction.Factory {
  private static final boolean HAS_JPA = AssentAutoConfiguration.isPresent("jakarta.persistence.EntityManagerFactory")
      && AssentAutoConfiguration.isPresent("org.springframework.orm.jpa.EntityManagerHolder");

  private final DataSource source;
  private final PlatformTransactionManager manager;
  private final SpringTransaction.Settings settings;

  BranchTransactions(DataSource source, PlatformTransactionManager manager, BeanFactory beans) {
    if (HAS_JPA) {
      JpaCheck.run(beans);
    }
    this.source = source;
    this.manager = manager;
    this.settings = new SpringTransaction.Settings(AssentAutoConfiguration.cacheCheck(beans, source), new LazyConnections(source));
  }

  @Override
  public LocalTransaction begin() throws SQLException {
    if (HAS_JPA) {
      JpaCheck.checkSessionIsEmpty(manager);
    }
    return SpringTransaction.begin(manager, source, settings);
  }
}
