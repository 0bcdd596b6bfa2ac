package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Lock;
import io.github.assenttx.OutcomeUnknownException;
import io.github.assenttx.TxOptions;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.Advisor;
import org.springframework.aop.Pointcut;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.ComposablePointcut;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.annotation.AnnotationMatchingPointcut;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.expression.MethodBasedEvaluationContext;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.Ordered;
import org.springframework.core.ParameterNameDiscoverer;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.expression.EvaluationContext;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;

/** Runs methods that have {@link AssentTransactional} or {@link AssentJoin}. */
final class AssentInterceptor implements MethodInterceptor {
  private final SingletonSupplier<Assent> assent;
  private final ParameterNameDiscoverer parameterNames = new DefaultParameterNameDiscoverer();
  private final SingletonSupplier<AssentProperties> properties;
  private final AnnotationTransactionAttributeSource attributes;
  private final CacheCheck cacheCheck;
  private final Map<String, Template> templates = new ConcurrentHashMap<>();

  AssentInterceptor(ConfigurableListableBeanFactory beans) {
    this.assent = SingletonSupplier.of(() -> beans.getBean(Assent.class));
    this.properties = SingletonSupplier.of(() -> beans.getBean(AssentProperties.class));
    this.attributes = LocalAttributes.source(beans);
    this.cacheCheck = new CacheCheck(beans);
  }

  /** Returns an advisor that applies the interceptor to the methods with either annotation. */
  static Advisor advisor(MethodInterceptor interceptor) {
    Pointcut joins = new AnnotationMatchingPointcut(null, AssentJoin.class, true);
    Pointcut both = new ComposablePointcut(new AnnotationMatchingPointcut(null, AssentTransactional.class, true)).union(joins);
    DefaultPointcutAdvisor advisor = new DefaultPointcutAdvisor(both, interceptor);
    advisor.setOrder(Ordered.LOWEST_PRECEDENCE - 1); // just outside @Transactional, which then joins the own branch
    return advisor;
  }

  @Override
  public @Nullable Object invoke(MethodInvocation invocation) throws Throwable {
    Object target = Objects.requireNonNull(invocation.getThis());
    Class<?> type = AopUtils.getTargetClass(target);
    Method method = AopUtils.getMostSpecificMethod(invocation.getMethod(), type);
    AssentTransactional transactional = AnnotatedElementUtils.findMergedAnnotation(method, AssentTransactional.class);
    boolean joins = transactional == null || CurrentRequest.invitesJoin(CurrentRequest::header) && !transactional.requiresNew();
    boolean own = transactional == null || transactional.own();
    CurrentRequest.markHandled();

    TxOptions options;
    try {
      SpringTransaction.checkNoneActive();
      if (joins && !own) { // only a branch can vote no for work that fails halfway
        throw new IllegalStateException(ClassUtils.getQualifiedMethodName(method) + " cannot join its caller's transaction without an "
            + "own branch: remove own = false, or set requiresNew = true");
      }
      if (joins && transactional != null) { // only the request shows that such a method joins
        cacheCheck.checkWithoutOutcome(method, type);
      }
      EvaluationContext context = new MethodBasedEvaluationContext(target, method, invocation.getArguments(), parameterNames);
      options = transactional == null ? joinOptions(method, context) : options(transactional, context);
    } catch (RuntimeException e) {
      if (joins) {
        assent.obtain().refuseJoin(CurrentRequest::header);
      }
      throw e;
    }

    TransactionDefinition declared = own ? attributes.getTransactionAttribute(method, type) : null;
    LocalAttributes local = new LocalAttributes(declared == null ? TransactionDefinition.withDefaults() : declared);
    CacheChanges.Invocation<Optional<Object>, Throwable> body = () -> Optional.ofNullable(proceed(invocation));
    if (joins) {
      return assent.obtain().join(CurrentRequest::header, local.applyTo(options), local.around(tx -> body.proceed())).orElse(null);
    }
    if (transactional != null && transactional.lockAtBegin()) {
      options = options.lockAtBegin();
    }
    options = options.retryIf(EntityArguments.unchanged(invocation.getArguments()));
    CacheChanges cache = new CacheChanges(method);
    if (own) {
      return assent.obtain().call(local.applyTo(options), local.around(tx -> cache.collectInBranch(body))).orElse(null);
    }
    return callWithoutBranch(options, cache, body).orElse(null);
  }

  /** Calls the method. An {@code @Async} one may report its result in a future, which must have succeeded before the commit. */
  private static @Nullable Object proceed(MethodInvocation invocation) throws Throwable {
    // An invocation remembers its place among the interceptors, so each try needs a copy.
    Object result = ((ProxyMethodInvocation) invocation).invocableClone().proceed();
    if (!(result instanceof Future<?> future) || !Future.class.isAssignableFrom(invocation.getMethod().getReturnType())) {
      return result;
    }
    return switch (future.state()) {
      case SUCCESS -> future;
      case FAILED -> throw future.exceptionNow();
      case RUNNING, CANCELLED -> throw new IllegalStateException("an @AssentTransactional method must return a completed future, "
          + "because later work would be outside the transaction");
    };
  }

  /** No local transaction reports this outcome to the cache. */
  private <T> T callWithoutBranch(TxOptions options, CacheChanges cache, CacheChanges.Invocation<T, Throwable> body) throws Throwable {
    try {
      T result = assent.obtain().call(options, tx -> cache.collect(body));
      cache.afterCompletion(TransactionSynchronization.STATUS_COMMITTED);
      return result;
    } catch (OutcomeUnknownException e) {
      cache.afterCompletion(TransactionSynchronization.STATUS_UNKNOWN);
      throw e;
    }
  }

  private TxOptions joinOptions(Method method, EvaluationContext context) {
    AssentJoin join = Objects.requireNonNull(AnnotatedElementUtils.findMergedAnnotation(method, AssentJoin.class));
    return defaults(join.locks(), join.sharedLocks(), context);
  }

  private TxOptions options(AssentTransactional annotation, EvaluationContext context) {
    TxOptions options = defaults(annotation.locks(), annotation.sharedLocks(), context).tries(annotation.tries());
    for (String label : annotation.labels()) {
      String[] pair = label.split("=", 2);
      if (pair.length != 2) {
        throw new IllegalArgumentException("the label \"" + label + "\" must have the form NAME=VALUE");
      }
      options = options.label(pair[0], template(pair[1]).label(context));
    }
    if (!annotation.idempotencyKey().isEmpty()) {
      options = options.idempotencyKey(template(annotation.idempotencyKey()).idempotencyKey(context));
    }
    if (!annotation.timeout().isEmpty()) {
      options = options.timeout(DurationStyle.detectAndParse(annotation.timeout()));
    }
    if (!annotation.deadline().isEmpty()) {
      options = options.deadline(DurationStyle.detectAndParse(annotation.deadline()));
    }
    if (annotation.decided()) {
      options = options.decided();
    }
    return annotation.own() ? options : options.withoutOwnBranch();
  }

  private TxOptions defaults(String[] exclusive, String[] shared, EvaluationContext context) {
    TxOptions options = TxOptions.locking(
        Stream.concat(keys(exclusive, context).map(Lock::exclusive), keys(shared, context).map(Lock::shared)).toArray(Lock[]::new));
    Duration deadline = properties.obtain().deadline();
    return deadline == null ? options : options.deadline(deadline);
  }

  private Stream<String> keys(String[] texts, EvaluationContext context) {
    return Stream.of(texts).flatMap(text -> template(text).keys(context).stream());
  }

  private Template template(String text) {
    return templates.computeIfAbsent(text, Template::parse);
  }
}
