package io.github.assenttx.spring;

import io.github.assenttx.JtaManager;
import jakarta.transaction.RollbackException;
import jakarta.transaction.Status;
import jakarta.transaction.Synchronization;
import jakarta.transaction.SystemException;
import jakarta.transaction.Transaction;
import jakarta.transaction.TransactionManager;
import jakarta.transaction.UserTransaction;
import java.util.Objects;
import org.hibernate.engine.transaction.jta.platform.spi.JtaPlatform;
import org.hibernate.engine.transaction.jta.platform.spi.JtaPlatformException;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;

/** Gives the manager to a persistence unit that is built without Spring Boot's help. Hibernate detects only the managers that it knows. */
final class HibernateJta implements BeanPostProcessor {
  private final ObjectProvider<JtaManager> jta;

  HibernateJta(ObjectProvider<JtaManager> jta) {
    this.jta = jta;
  }

  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    if (bean instanceof LocalContainerEntityManagerFactoryBean factory) {
      factory.getJpaPropertyMap().putIfAbsent("hibernate.transaction.jta.platform", new Platform(jta.getObject()));
    }
    return bean;
  }

  private record Platform(JtaManager jta) implements JtaPlatform {
    @Override
    public TransactionManager retrieveTransactionManager() {
      return jta;
    }

    @Override
    public UserTransaction retrieveUserTransaction() {
      return jta;
    }

    @Override
    public Object getTransactionIdentifier(Transaction transaction) {
      return transaction;
    }

    @Override
    public boolean canRegisterSynchronization() {
      return jta.getStatus() == Status.STATUS_ACTIVE;
    }

    @Override
    public void registerSynchronization(Synchronization hook) {
      try {
        Objects.requireNonNull(jta.getTransaction()).registerSynchronization(hook);
      } catch (RollbackException | SystemException e) {
        throw new JtaPlatformException("cannot join the transaction", e);
      }
    }

    @Override
    public int getCurrentStatus() {
      return jta.getStatus();
    }
  }
}
