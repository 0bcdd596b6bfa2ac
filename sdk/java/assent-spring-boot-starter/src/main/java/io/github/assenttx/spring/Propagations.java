package io.github.assenttx.spring;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.Advisor;
import org.springframework.aop.Pointcut;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Finds the propagation of a transaction, which a transaction manager does not report to its listeners. Existing proxies get an advice
 * right inside their transaction, so that Spring Data's repositories and rules by method name work like {@code @Transactional}.
 * A singleton TransactionTemplate is recognized by its transactions' name. The instances of a prototype would all share one name.
 */
final class Propagations implements SmartInstantiationAwareBeanPostProcessor {
  private final Reporter reporter = new Reporter();
  private final Map<String, TransactionTemplate> templates = new ConcurrentHashMap<>();
  private final BeanFactory beans;

  Propagations(BeanFactory beans) {
    this.beans = beans;
  }

  /** Reports the propagation of a new transaction, if a singleton TransactionTemplate has begun it. */
  void reportTemplate(TransactionExecution transaction, EnclosingWork work) {
    if (templates.get(transaction.getTransactionName()) instanceof TransactionTemplate template) {
      work.notePropagation(transaction, template.getPropagationBehavior());
    }
  }

  /** The proxy of a bean in a circular reference is seen only here. */
  @Override
  public Object getEarlyBeanReference(Object bean, String name) {
    return postProcessAfterInitialization(bean, name);
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (bean instanceof TransactionTemplate template && beans.containsBean(name) && beans.isSingleton(name)) {
      String given = template.getName();
      String transactionName = given == null || given.isEmpty() || templates.containsKey(given) ? name : given;
      template.setName(transactionName);
      templates.put(transactionName, template);
    }
    for (Object layer = bean; layer instanceof Advised proxy; layer = AopProxyUtils.getSingletonTarget(layer)) {
      addReporter(proxy);
    }
    return bean;
  }

  private void addReporter(Advised proxy) {
    if (proxy.isFrozen() || proxy.indexOf(reporter) >= 0) {
      return;
    }
    Advisor[] advisors = proxy.getAdvisors();
    for (int i = advisors.length - 1; i >= 0; i--) { // backwards, because an insertion moves the later advisors
      if (advisors[i].getAdvice() instanceof TransactionInterceptor) {
        Pointcut methods = advisors[i] instanceof PointcutAdvisor advisor ? advisor.getPointcut() : Pointcut.TRUE;
        proxy.addAdvisor(i + 1, new DefaultPointcutAdvisor(methods, reporter));
      }
    }
  }

  /** Spring offers the current transaction's attributes only to subclasses of TransactionAspectSupport. */
  private static final class Reporter extends TransactionAspectSupport implements MethodInterceptor {
    @Override
    public @Nullable Object invoke(MethodInvocation invocation) throws Throwable {
      TransactionInfo info = currentTransactionInfo();
      if (info != null && info.getTransactionAttribute() != null && info.getTransactionStatus() != null
          && EnclosingWork.current() instanceof EnclosingWork work) {
        work.notePropagation(info.getTransactionStatus(), info.getTransactionAttribute().getPropagationBehavior());
      }
      return invocation.proceed();
    }
  }
}
