package io.github.assenttx.spring;

import java.util.Objects;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.cache.Cache;
import org.springframework.cache.interceptor.CacheInterceptor;
import org.springframework.util.function.SingletonSupplier;

/**
 * Takes the place of Spring's cache advice in a bean with Assent's annotations, and turns the puts and evictions of such a method into
 * {@link CacheChanges}. An order of the advice could not achieve that, because an action's transaction begins outside its proxy.
 */
final class CacheAdvice implements MethodInterceptor {
  private final CacheInterceptor original;
  private final SingletonSupplier<CacheInterceptor> deferring;

  CacheAdvice(CacheInterceptor original, BeanFactory beans) {
    this.original = original;
    this.deferring = SingletonSupplier.of(() -> new Deferring(original, beans));
  }

  @Override
  public @Nullable Object invoke(MethodInvocation invocation) throws Throwable {
    CacheChanges changes = CacheChanges.current();
    Class<?> type = AopUtils.getTargetClass(Objects.requireNonNull(invocation.getThis()));
    boolean defers = changes != null && changes.belongTo(AopUtils.getMostSpecificMethod(invocation.getMethod(), type))
        && original.getCacheResolver() != null; // which is missing until the application has started
    return (defers ? deferring.obtain() : original).invoke(invocation);
  }

  /** An eviction is {@code immediate} if its annotation asks for it before the invocation. */
  private static final class Deferring extends CacheInterceptor {
    private static final long serialVersionUID = 1;

    Deferring(CacheInterceptor original, BeanFactory beans) {
      configure(original::getErrorHandler, original::getKeyGenerator, original::getCacheResolver, null);
      setCacheOperationSource(original.getCacheOperationSource());
      setBeanFactory(beans);
      afterSingletonsInstantiated();
    }

    @Override
    protected void doPut(Cache cache, Object key, @Nullable Object value) {
      defer(() -> super.doPut(cache, key, value), () -> super.doEvict(cache, key, false));
    }

    @Override
    protected void doEvict(Cache cache, Object key, boolean immediate) {
      invalidate(() -> super.doEvict(cache, key, immediate), immediate);
    }

    @Override
    protected void doClear(Cache cache, boolean immediate) {
      invalidate(() -> super.doClear(cache, immediate), immediate);
    }

    private static void invalidate(Runnable eviction, boolean immediate) {
      if (immediate) {
        eviction.run();
      } else {
        defer(eviction, eviction);
      }
    }

    private static void defer(Runnable apply, Runnable invalidate) {
      Objects.requireNonNull(CacheChanges.current()).add(apply, invalidate);
    }
  }
}
