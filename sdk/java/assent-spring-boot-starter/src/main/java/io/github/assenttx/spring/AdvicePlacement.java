package io.github.assenttx.spring;

import java.lang.reflect.Method;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.Advisor;
import org.springframework.aop.MethodMatcher;
import org.springframework.aop.Pointcut;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.support.ComposablePointcut;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.MethodMatchers;
import org.springframework.aop.support.StaticMethodMatcher;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;
import org.springframework.cache.interceptor.CacheInterceptor;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttributeSource;
import org.springframework.transaction.interceptor.TransactionInterceptor;

/** Adjusts the advice for caches and transactions in the proxy of a bean with Assent's annotations. Other beans are left alone. */
final class AdvicePlacement implements SmartInstantiationAwareBeanPostProcessor {
  private final BeanFactory beans;

  AdvicePlacement(BeanFactory beans) {
    this.beans = beans;
  }

  /** The proxy of a bean in a circular reference is seen only here. */
  @Override
  public Object getEarlyBeanReference(Object bean, String name) {
    return postProcessAfterInitialization(bean, name);
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    for (Object layer = bean; layer instanceof Advised proxy; layer = AopProxyUtils.getSingletonTarget(layer)) {
      if (!proxy.isFrozen()) {
        deferCacheChanges(proxy);
        encloseTransactions(proxy);
      }
    }
    return bean;
  }

  private void deferCacheChanges(Advised proxy) {
    for (Advisor advisor : proxy.getAdvisors()) {
      if (advisor instanceof PointcutAdvisor caching && advisor.getAdvice() instanceof CacheInterceptor original
          && AnnotatedMethod.occursIn(AopProxyUtils.ultimateTargetClass(proxy))) {
        proxy.replaceAdvisor(advisor, new DefaultPointcutAdvisor(caching.getPointcut(), new CacheAdvice(original, proxy, beans)));
      }
    }
  }

  /**
   * A method's {@code @Transactional} must join its branch, even if {@code @EnableTransactionManagement} has an early order. Methods
   * without that annotation keep their place among the other advice.
   */
  private static void encloseTransactions(Advised proxy) {
    PointcutAdvisor local = first(proxy, TransactionInterceptor.class);
    PointcutAdvisor assent = first(proxy, AssentInterceptor.class);
    if (local == null || assent == null || proxy.indexOf(assent) < proxy.indexOf(local)) {
      return;
    }
    MethodMatcher moves = new BeginsTransaction(local);
    Pointcut with = new ComposablePointcut(assent.getPointcut()).intersection(moves);
    Pointcut without = new ComposablePointcut(assent.getPointcut()).intersection(MethodMatchers.negate(moves));
    proxy.replaceAdvisor(assent, new DefaultPointcutAdvisor(without, assent.getAdvice()));
    proxy.addAdvisor(proxy.indexOf(local), new DefaultPointcutAdvisor(with, assent.getAdvice()));
  }

  /** Matches the methods that the advisor runs in a transaction, inside which Assent's could not begin. */
  private static final class BeginsTransaction extends StaticMethodMatcher {
    private final PointcutAdvisor advisor;

    BeginsTransaction(PointcutAdvisor advisor) {
      this.advisor = advisor;
    }

    @Override
    public boolean matches(Method method, Class<?> type) {
      TransactionAttributeSource source = ((TransactionInterceptor) advisor.getAdvice()).getTransactionAttributeSource();
      TransactionAttribute attribute = source == null ? null : source.getTransactionAttribute(method, type);
      return attribute != null && attribute.getPropagationBehavior() == TransactionDefinition.PROPAGATION_REQUIRED
          && advisor.getPointcut().getMethodMatcher().matches(method, type);
    }
  }

  private static @Nullable PointcutAdvisor first(Advised proxy, Class<?> advice) {
    return Stream.of(proxy.getAdvisors()).filter(advisor -> advisor instanceof PointcutAdvisor && advice.isInstance(advisor.getAdvice()))
        .map(PointcutAdvisor.class::cast).findFirst().orElse(null);
  }
}
