package io.github.assenttx.spring;

import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.util.Arrays;
import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/** Detects uses of JPA that would lose writes in a branch. */
final class JpaCheck {
  private JpaCheck() {}

  /** Returns whether an argument, or an element of one, is an entity of the thread's open-in-view session. */
  static boolean isAnyManaged(Object[] arguments) {
    for (Object resource : TransactionSynchronizationManager.getResourceMap().values()) {
      if (resource instanceof EntityManagerHolder holder && isManaged(holder.getEntityManager(), arguments)) {
        return true;
      }
    }
    return false;
  }

  private static boolean isManaged(EntityManager entities, @Nullable Object value) {
    if (value instanceof Object[] array) {
      return isManaged(entities, Arrays.asList(array));
    }
    if (value instanceof Optional<?> optional) {
      return isManaged(entities, optional.orElse(null));
    }
    if (value instanceof Map<?, ?> map) {
      return isManaged(entities, map.keySet()) || isManaged(entities, map.values());
    }
    if (value instanceof Collection<?> elements) {
      return elements.stream().anyMatch(element -> isManaged(entities, element));
    }
    return entities.getMetamodel().getEntities().stream().anyMatch(type -> type.getJavaType().isInstance(value))
        && entities.contains(value);
  }

  /** Rejects features of Hibernate that depend on seeing the local commit. */
  static void run(BeanFactory beans) {
    beans.getBeanProvider(EntityManagerFactory.class).forEach(factory -> {
      if (ClassUtils.isPresent("org.hibernate.envers.Audited", JpaCheck.class.getClassLoader())
          && !"false".equals(String.valueOf(factory.getProperties().get("hibernate.integration.envers.enabled")))) {
        throw new IllegalStateException("Assent cannot be used with Hibernate Envers, whose audit rows would be written after the branch "
            + "is prepared: remove it, or set hibernate.integration.envers.enabled=false");
      }
      if (factory.getCache() != null && factory.getCache().getClass().getSimpleName().equals("EnabledCaching")) {
        throw new IllegalStateException("Assent cannot be used with Hibernate's second-level cache, which would keep rows that a branch "
            + "has changed: set hibernate.cache.use_second_level_cache=false");
      }
    });
  }
}
