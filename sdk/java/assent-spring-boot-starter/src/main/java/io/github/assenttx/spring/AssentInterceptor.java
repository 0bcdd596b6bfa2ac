package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Lock;
import io.github.assenttx.TxOptions;
import java.lang.reflect.Method;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.expression.MethodBasedEvaluationContext;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.ParameterNameDiscoverer;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.expression.EvaluationContext;
import org.springframework.expression.Expression;
import org.springframework.expression.ParserContext;
import org.springframework.expression.common.CompositeStringExpression;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** Runs methods that have {@link AssentTransactional} or {@link AssentJoin}. */
final class AssentInterceptor implements MethodInterceptor {
  private final SingletonSupplier<Assent> assent;
  private final ParameterNameDiscoverer parameterNames = new DefaultParameterNameDiscoverer();
  private final Map<String, List<Expression>> templates = new ConcurrentHashMap<>();

  AssentInterceptor(ObjectProvider<Assent> assent) {
    this.assent = SingletonSupplier.of(assent::getObject);
  }

  @Override
  public @Nullable Object invoke(MethodInvocation invocation) throws Throwable {
    SpringTransaction.checkNoneActive();
    Object target = Objects.requireNonNull(invocation.getThis());
    Method method = AopUtils.getMostSpecificMethod(invocation.getMethod(), AopUtils.getTargetClass(target));
    EvaluationContext context = new MethodBasedEvaluationContext(target, method, invocation.getArguments(), parameterNames);
    // An invocation remembers its place among the interceptors, so each try needs a copy.
    Assent.Work<Optional<Object>, Throwable> work =
        tx -> Optional.ofNullable(((ProxyMethodInvocation) invocation).invocableClone().proceed());

    AssentTransactional transactional = AnnotatedElementUtils.findMergedAnnotation(method, AssentTransactional.class);
    if (transactional != null) {
      return assent.obtain().call(options(transactional, context), work).orElse(null);
    }
    AssentJoin join = Objects.requireNonNull(AnnotatedElementUtils.findMergedAnnotation(method, AssentJoin.class));
    return assent.obtain().join(CurrentRequest::header, locking(join.locks(), join.sharedLocks(), context), work).orElse(null);
  }

  private TxOptions options(AssentTransactional annotation, EvaluationContext context) {
    TxOptions options = locking(annotation.locks(), annotation.sharedLocks(), context).tries(annotation.tries());
    for (String label : annotation.labels()) {
      String[] pair = label.split("=", 2);
      if (pair.length != 2) {
        throw new IllegalArgumentException("the label \"" + label + "\" must have the form NAME=VALUE");
      }
      options = options.label(pair[0], expand(pair[1], context));
    }
    if (!annotation.timeout().isEmpty()) {
      options = options.timeout(DurationStyle.detectAndParse(annotation.timeout()));
    }
    return annotation.own() ? options : options.withoutOwnBranch();
  }

  private TxOptions locking(String[] exclusive, String[] shared, EvaluationContext context) {
    return TxOptions.locking(Stream.concat(Stream.of(exclusive).map(key -> Lock.exclusive(expand(key, context))),
        Stream.of(shared).map(key -> Lock.shared(expand(key, context)))).toArray(Lock[]::new));
  }

  /** Evaluates a template part by part, because Spring would leave out a null, and the wrong key would be locked. */
  private String expand(String template, EvaluationContext context) {
    StringBuilder text = new StringBuilder();
    for (Expression part : templates.computeIfAbsent(template, AssentInterceptor::parse)) {
      String value = part.getValue(context, String.class);
      if (value == null) {
        throw new IllegalArgumentException(part.getExpressionString() + " is null in \"" + template + "\"");
      }
      text.append(value);
    }
    return text.toString();
  }

  private static List<Expression> parse(String template) {
    Expression whole = new SpelExpressionParser().parseExpression(template, ParserContext.TEMPLATE_EXPRESSION);
    return whole instanceof CompositeStringExpression composite ? List.of(composite.getExpressions()) : List.of(whole);
  }

  /** A class of its own, because only joining needs Spring's web support. */
  private static final class CurrentRequest {
    static @Nullable String header(String name) {
      return RequestContextHolder.getRequestAttributes() instanceof ServletRequestAttributes web ? web.getRequest().getHeader(name) : null;
    }
  }
}
