package io.github.assenttx.spring;

import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.util.Collection;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalApplicationListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.util.ReflectionUtils;

/** Every private member of a framework that the starter reads. PrivateMembersTest fails when one of them disappears. */
final class PrivateMembers {
  /** Spring does not expose the phase of a {@code @TransactionalEventListener} that it has queued. */
  static final Member EVENT_LISTENER =
      new Member("org.springframework.transaction.event.TransactionalApplicationListenerSynchronization", "listener");
  /** Spring Data Redis does not say whether a transaction has queued commands, or has only read. */
  static final Member REDIS_CONNECTION =
      new Member("org.springframework.data.redis.core.RedisConnectionUtils$RedisTransactionSynchronizer", "connection");
  static final Member JEDIS_COMMANDS = new Member("org.springframework.data.redis.connection.jedis.JedisConnection", "txResults");
  static final Member LETTUCE_COMMANDS = new Member("org.springframework.data.redis.connection.lettuce.LettuceConnection", "txResults");
  /** A lazy connection does not say whether it has connected. */
  static final Member LAZY_TARGET =
      new Member("org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy$LazyConnectionInvocationHandler", "target");
  /** Neither client shows the template that it uses. Spring 6 has no JmsClient. */
  static final Member JDBC_CLIENT = new Member("org.springframework.jdbc.core.simple.DefaultJdbcClient", "namedParamOps");
  static final Member JMS_CLIENT = new Member("org.springframework.jms.core.DefaultJmsClient", "jmsTemplate");
  /** The protected method of a routing DataSource that every application implements. */
  static final String ROUTING_KEY = "determineCurrentLookupKey";
  /** The class of a factory's cache, if the second-level cache is on. */
  static final String HIBERNATE_CACHE = "org.hibernate.cache.internal.EnabledCaching";

  /** A field, and the class that declares it. */
  record Member(String owner, String name) {
    /** Returns null if the object has no such field. */
    @Nullable Object read(Object object) {
      Field field = ReflectionUtils.findField(object.getClass(), name);
      if (field == null || !field.getDeclaringClass().getName().equals(owner)) {
        return null;
      }
      ReflectionUtils.makeAccessible(field);
      return ReflectionUtils.getField(field, object);
    }
  }

  private PrivateMembers() {}

  /** Returns null unless the hook stands for a {@code @TransactionalEventListener}. */
  static @Nullable TransactionPhase phase(TransactionSynchronization hook) {
    return EVENT_LISTENER.read(hook) instanceof TransactionalApplicationListener<?> listener ? listener.getTransactionPhase() : null;
  }

  /** Returns whether the connection is a lazy one that has connected. */
  static boolean hasTarget(Connection connection) {
    return connection instanceof Proxy && LAZY_TARGET.read(Proxy.getInvocationHandler(connection)) != null;
  }

  /** Returns null if the thread has no key, even if the application reports that with an exception. */
  static @Nullable Object routingKey(AbstractRoutingDataSource router) {
    Method method = Objects.requireNonNull(ReflectionUtils.findMethod(AbstractRoutingDataSource.class, ROUTING_KEY));
    ReflectionUtils.makeAccessible(method);
    try {
      return ReflectionUtils.invokeMethod(method, router);
    } catch (RuntimeException e) {
      return null;
    }
  }

  /** Returns the commands that a Redis transaction would run at the commit, or null for another hook or an unknown Redis client. */
  static @Nullable Collection<?> redisCommands(TransactionSynchronization hook) {
    Object proxy = REDIS_CONNECTION.read(hook);
    Object connection = proxy == null ? null : AopProxyUtils.getSingletonTarget(proxy);
    if (connection == null) {
      return null;
    }
    return JEDIS_COMMANDS.read(connection) instanceof Collection<?> queued ? queued : (Collection<?>) LETTUCE_COMMANDS.read(connection);
  }
}
