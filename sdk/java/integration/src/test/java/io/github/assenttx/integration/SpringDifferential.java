package io.github.assenttx.integration;

import io.github.assenttx.Headers;
import io.github.assenttx.Operation;
import io.github.assenttx.spring.AssentAction;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentJoin;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentTransactional;
import io.github.assenttx.spring.AssentUndo;
import io.github.assenttx.spring.LocalCommits;
import io.github.assenttx.spring.ReserveFirstTemplate;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.servlet.http.HttpServletRequest;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.reflect.Proxy;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.springframework.cache.Cache;
import org.springframework.cache.CacheManager;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.CachePut;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.Caching;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cache.concurrent.ConcurrentMapCacheManager;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** A Spring application with a cache, for a {@link Differential} table. */
class SpringDifferential extends Differential {
  final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
  final JdbcTemplate jdbc = new JdbcTemplate(pool);
  final CacheManager caches = new ConcurrentMapCacheManager("prices");
  /** Null without JPA. */
  EntityManager entities;

  record Placed() {}

  record Finished() {}

  /** An event whose listener runs the work before the commit. */
  record Early(Callable<Object> work) {}

  @Retention(RetentionPolicy.RUNTIME)
  @Caching(put = @CachePut(cacheNames = "prices", key = "'put'"), evict = @CacheEvict(cacheNames = "prices", key = "'evicted'"),
      cacheable = @Cacheable(cacheNames = "prices", key = "'read'"))
  @interface Cached {}

  /** The early order would put {@code @Transactional} outside Assent's advice. */
  @EnableCaching(order = 0)
  @EnableTransactionManagement(order = 1)
  static class EarlyAdvice {}

  /** The order of Spring Boot, in which the cache's advice is outside {@code @Transactional}, but inside Assent's. */
  @EnableCaching
  @EnableTransactionManagement
  static class UsualAdvice {}

  /** The outermost method of each way. */
  static class Methods {
    private final SpringDifferential table;

    Methods(SpringDifferential table) {
      this.table = table;
    }

    @Transactional
    public Object plain(Callable<Object> work) throws Exception {
      return work.call();
    }

    @AssentTransactional(lockAtBegin = true)
    @Transactional
    public Object own(Callable<Object> work) throws Exception {
      return work.call();
    }

    @AssentJoin
    @Transactional
    public Object join(Callable<Object> work) throws Exception {
      return work.call();
    }

    @AssentOperation
    public Object operation(Job job) throws Exception {
      return table.handle();
    }

    @AssentAction
    public Object action(Job job) throws Exception {
      return table.handle();
    }

    @AssentUndo("action")
    public void undoAction(Job job) {}

    @AssentAction
    public void undone(Job job) {}

    @AssentUndo("undone")
    public Object undo(Job job) throws Exception {
      return table.handle();
    }

    @Cached
    public Object cachedOutside(Callable<Object> work) throws Exception {
      return work.call();
    }

    @Cached
    @Transactional
    public Object cachedPlain(Callable<Object> work) throws Exception {
      return work.call();
    }

    @Cached
    @AssentTransactional
    @Transactional
    public Object cachedOwn(Callable<Object> work) throws Exception {
      return work.call();
    }

    @Cached
    @AssentTransactional(own = false)
    public Object cachedWithoutBranch(Callable<Object> work) throws Exception {
      return work.call();
    }

    @Cached
    @AssentAction
    public Object cachedAction(Job job) throws Exception {
      return table.handle();
    }

    @AssentUndo("cached-action")
    public void undoCachedAction(Job job) {}

    @AssentAction
    public void cachedUndone(Job job) {}

    @Cached
    @AssentUndo("cached-undone")
    public Object cachedUndo(Job job) throws Exception {
      return table.handle();
    }

    @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
    public void early(Early event) throws Exception {
      event.work().call();
    }

    @TransactionalEventListener(Placed.class)
    public void committed() {
      table.called("AFTER_COMMIT");
    }

    @TransactionalEventListener(phase = TransactionPhase.AFTER_ROLLBACK, classes = Finished.class)
    public void rolledBack() {
      table.called("AFTER_ROLLBACK");
    }
  }

  SpringDifferential(String moreSchema) throws Exception {
    super(moreSchema);
  }

  /** Starts the application, with JPA if there are entities. */
  void start(Class<?> advice, Map<String, Object> settings, Class<?>... entityTypes) {
    Map<String, Object> all = new HashMap<>(settings);
    all.putAll(Map.of("assent.endpoints", servers.coordinator.url(), "assent.own", "shop-db", "assent.decided-by", "shop-db",
        "assent.participant.name", "stock", "assent.participant.listen", "127.0.0.1:0"));
    context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", all));
    context.getBeanFactory().registerSingleton("source", pool);
    context.getBeanFactory().registerSingleton("caches", caches);
    if (entityTypes.length == 0) {
      context.registerBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(pool));
    } else {
      EntityManagerFactory factory = keep(jpa(pool, Map.of(), entityTypes));
      entities = SharedEntityManagerCreator.createSharedEntityManager(factory);
      context.getBeanFactory().registerSingleton("entities", factory);
      context.registerBean(JpaTransactionManager.class, () -> new JpaTransactionManager(factory));
    }
    context.registerBean(Methods.class, () -> new Methods(this));
    context.register(advice, AssentAutoConfiguration.class);
    keep(context).refresh();
  }

  static EntityManagerFactory jpa(DataSource source, Map<String, Object> properties, Class<?>... entityTypes) {
    LocalContainerEntityManagerFactoryBean factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(source);
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setJpaPropertyMap(properties);
    factory.setManagedTypes(PersistenceManagedTypes.of(Stream.of(entityTypes).map(Class::getName).toArray(String[]::new)));
    factory.afterPropertiesSet();
    return factory.getObject();
  }

  final Methods methods() {
    return context.getBean(Methods.class);
  }

  final Object publish(Object event) {
    context.publishEvent(event);
    return 1;
  }

  static Object register(TransactionSynchronization hook) {
    TransactionSynchronizationManager.registerSynchronization(hook);
    return 1;
  }

  /** Runs the work with a propagation, as a called method would. */
  final Object inner(Propagation propagation, Callable<Object> work) {
    TransactionTemplate template = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
    template.setPropagationBehavior(propagation.value());
    return template.execute(status -> unchecked(work));
  }

  static Object unchecked(Callable<Object> work) {
    try {
      return work.call();
    } catch (Exception e) {
      throw e instanceof RuntimeException same ? same : new IllegalStateException(e);
    }
  }

  private boolean isCached() {
    return program.name().equals("cache annotations");
  }

  @Override
  Object plain(Callable<Object> work) throws Exception {
    return isCached() ? methods().cachedPlain(work) : methods().plain(work);
  }

  @Override
  void veto() {
    register(new TransactionSynchronization() {
      @Override
      public void beforeCommit(boolean readOnly) {
        if (entities != null) {
          entities.flush();
        }
        throw new Veto();
      }
    });
  }

  @Override
  Object local(Operation payment, Callable<Object> work) throws Exception {
    return plain(() -> {
      context.getBean(LocalCommits.class).add(PATIENT, payment);
      return work.call();
    });
  }

  @Override
  Object reserveFirst(Operation payment, Callable<Object> work) throws Exception {
    Callable<Object> call = () -> context.getBean(ReserveFirstTemplate.class)
        .execute(PATIENT, List.of(payment), (status, reserved) -> methods().plain(work));
    return isCached() ? methods().cachedOutside(call) : call.call();
  }

  @Override
  Object own(Callable<Object> work) throws Exception {
    return isCached() ? methods().cachedOwn(work) : methods().own(work);
  }

  @Override
  Object join(Headers headers, Callable<Object> work) throws Exception {
    Object request = Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {HttpServletRequest.class},
        (proxy, method, arguments) -> method.getName().equals("getHeader") ? headers.get((String) arguments[0]) : null);
    RequestContextHolder.setRequestAttributes(new ServletRequestAttributes((HttpServletRequest) request)); // the thread ends afterwards
    return isCached() ? methods().cachedOwn(work) : methods().join(work);
  }

  @Override
  int sql(String statement) {
    jdbc.execute(statement);
    return 1;
  }

  @Override
  void addToLocalCommit(Operation operation) {
    context.getBean(LocalCommits.class).add(operation);
  }

  @Override
  String handler(String kind) {
    return isCached() ? "cached-" + kind : kind;
  }

  final Cache cache() {
    return caches.getCache("prices");
  }

  @Override
  void reset() {
    cache().clear();
    cache().put("evicted", "old");
  }

  @Override
  void observe(Map<String, Object> facts) {
    facts.put("cache", new TreeMap<>((Map<?, ?>) cache().getNativeCache()));
  }
}
