package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Participant;
import javax.sql.DataSource;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.ResourceTransactionManager;

/**
 * Puts a {@link Database} that the application has built under Spring's transaction manager. Its branches would otherwise run on
 * connections that Spring does not know, so the work of repositories and templates would commit by itself.
 */
record ApplicationDatabases(BeanFactory beans) implements BeanPostProcessor {
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    switch (bean) {
      case Database database -> adopt(database);
      case Assent assent -> assent.ownDatabase().ifPresent(this::adopt);
      case Participant participant -> adopt(participant.database());
      default -> {}
    }
    return bean;
  }

  /** Fails unless the client's own branches can contain the work of annotated methods. */
  void requireManaged(Assent assent) {
    if (assent.endpoints().isEmpty()) { // a test's mock
      return;
    }
    requireManaged(assent.ownDatabase().orElseThrow(() -> refusal("the Assent bean has no database: call own on its builder")));
  }

  void requireManaged(Database database) {
    adopt(database); // a singleton that was registered by hand is not post-processed
    if (!(database.framework() instanceof BranchTransactions)) {
      throw refusal("the Database does not use Spring's transactions: build it with Database.of and the primary DataSource bean");
    }
  }

  /** Leaves a database on another DataSource alone, because its branches may serve code that uses only their connections. */
  private void adopt(Database database) {
    if (database.framework() == null && database.source() == beans.getBeanProvider(DataSource.class).getIfUnique()
        && beans.getBeanProvider(PlatformTransactionManager.class).getIfUnique() instanceof ResourceTransactionManager manager
        && !(manager instanceof AssentJtaTransactionManager)) {
      database.useFramework(new BranchTransactions(database.source(), manager, beans));
    }
  }

  private static IllegalStateException refusal(String problem) {
    return new IllegalStateException("DATABASE_NOT_MANAGED: the work of annotated methods would commit by itself, because " + problem
        + ", or remove your bean and use an AssentCustomizer");
  }
}
