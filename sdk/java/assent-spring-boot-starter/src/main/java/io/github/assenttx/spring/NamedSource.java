package io.github.assenttx.spring;

import io.github.assenttx.JtaManager;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.StaticMethodMatcherPointcutAdvisor;
import org.springframework.util.ClassUtils;

/** Builds the proxy of a named DataSource bean, whose connections take part in transactions. The proxy reports that it wraps this class. */
final class NamedSource {
  private final String bean;
  private final JtaManager jta;
  private final DataSource transactional;
  /** Spring binds a connection to the DataSource that it came from, so each must keep one proxy. */
  private final Map<DataSource, DataSource> proxies = new ConcurrentHashMap<>();

  NamedSource(String bean, JtaManager jta, String service) {
    this.bean = bean;
    this.jta = jta;
    this.transactional = jta.dataSource(service);
  }

  /** The proxy keeps the class of the bean, or of a pool inside it, so that it can still be injected as its kind of pool. */
  DataSource proxy(DataSource source) {
    return proxies.computeIfAbsent(source, _ -> {
      ProxyFactory proxy = new ProxyFactory(source);
      proxy.setProxyTargetClass(canIntercept(source.getClass()));
      proxy.addAdvisor(new StaticMethodMatcherPointcutAdvisor((MethodInterceptor) this::lendPoolsOwnConnection) {
        /** An interceptor cannot tell such a method from its bridge, which serves the callers of the interface DataSource. */
        @Override
        public boolean matches(Method method, Class<?> type) {
          return method.getReturnType() != Connection.class && Connection.class.isAssignableFrom(method.getReturnType());
        }
      });
      proxy.addAdvice((MethodInterceptor) this::invoke);
      return (DataSource) proxy.getProxy();
    });
  }

  private static boolean canIntercept(Class<?> type) {
    return !Modifier.isFinal(type.getModifiers() | ClassUtils.getMethod(type, "getConnection").getModifiers());
  }

  private @Nullable Object invoke(MethodInvocation call) throws Throwable {
    @Nullable Object[] arguments = call.getArguments();
    return switch (call.getMethod().getName()) {
      case "getConnection" -> arguments.length == 2 ? transactional.getConnection((String) arguments[0], (String) arguments[1])
          : transactional.getConnection();
      case "isWrapperFor" -> arguments[0] == NamedSource.class ? Boolean.TRUE : call.proceed();
      default -> {
        Object result = call.proceed(); // MyBatis takes a wrapper's target, whose connections would commit by themselves
        yield call.getMethod().getReturnType() == DataSource.class && result instanceof DataSource inner ? proxy(inner) : result;
      }
    };
  }

  /** A transaction's connection cannot have the pool's own type, such as DruidPooledConnection. */
  private @Nullable Object lendPoolsOwnConnection(MethodInvocation call) throws Throwable {
    if (jta.getTransaction() != null) {
      throw new SQLException("a " + call.getMethod().getReturnType().getSimpleName() + " cannot take part in a transaction: "
          + "inject the bean " + bean + " as a javax.sql.DataSource, and call getConnection() on that");
    }
    return AopUtils.invokeJoinpointUsingReflection(call.getThis(), call.getMethod(), call.getArguments());
  }
}
