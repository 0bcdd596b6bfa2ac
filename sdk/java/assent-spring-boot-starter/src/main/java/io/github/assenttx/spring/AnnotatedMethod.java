package io.github.assenttx.spring;

import io.github.assenttx.Call;
import io.github.assenttx.Database;
import io.github.assenttx.ExternalCall;
import io.github.assenttx.Lock;
import io.github.assenttx.Participant;
import java.lang.System.Logger.Level;
import java.lang.annotation.Annotation;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.annotation.BeanFactoryAnnotationUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.interceptor.NoRollbackRuleAttribute;
import org.springframework.transaction.interceptor.RuleBasedTransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.function.SingletonSupplier;

/** A method of a bean with one of Assent's annotations. It is {@code external} if it performs or undoes an external action. */
record AnnotatedMethod(String bean, Method method, Annotation annotation, boolean external) {
  private static final Set<Class<? extends Annotation>> TYPES = Set.of(AssentTransactional.class, AssentJoin.class,
      AssentOperation.class, AssentAction.class, AssentUndo.class, AssentValidate.class);

  private interface Invoker {
    @Nullable Object call(Object context, Object payload) throws Exception;
  }

  /** Inspects the types of all beans, and so finds lazy ones too. */
  static List<AnnotatedMethod> findAll(ConfigurableListableBeanFactory beans) {
    List<AnnotatedMethod> found = new ArrayList<>();
    for (String name : beans.getBeanNamesForType(Object.class, true, false)) {
      Class<?> type = ScopedProxyUtils.isScopedTarget(name) ? null : AutoProxyUtils.determineTargetClass(beans, name);
      if (type == null || type.getName().startsWith("org.springframework.") || type.getName().startsWith("java.")) {
        continue;
      }
      for (Method method : MethodIntrospector.selectMethods(ClassUtils.getUserClass(type), ReflectionUtils.USER_DECLARED_METHODS)) {
        AnnotatedElementUtils.findAllMergedAnnotations(method, TYPES).forEach(a -> found.add(new AnnotatedMethod(name, method, a, false)));
      }
    }
    Set<String> externals = found.stream().filter(m -> m.annotation instanceof AssentAction action && action.external())
        .map(AnnotatedMethod::actionName).collect(Collectors.toSet());
    found.replaceAll(m -> new AnnotatedMethod(m.bean, m.method, m.annotation, externals.contains(m.actionName())));
    return found;
  }

  static boolean occursIn(Class<?> type) {
    return MethodIntrospector.selectMethods(type, ReflectionUtils.USER_DECLARED_METHODS).stream()
        .anyMatch(method -> !AnnotatedElementUtils.findAllMergedAnnotations(method, TYPES).isEmpty());
  }

  /** Returns the action that the method performs or undoes, or an empty string. */
  private String actionName() {
    if (annotation instanceof AssentAction action) {
      return action.value().isEmpty() ? method.getName().replaceAll("(?<=.)\\p{Lu}", "-$0").toLowerCase(Locale.ROOT) : action.value();
    }
    return annotation instanceof AssentUndo undo ? undo.value() : "";
  }

  boolean hasOwnBranch() {
    return annotation instanceof AssentJoin || annotation instanceof AssentTransactional transactional && transactional.own();
  }

  /** Fails if the annotation would have no effect. */
  void check(ConfigurableListableBeanFactory beans, AssentProperties properties) {
    require((method.getModifiers() & (Modifier.PRIVATE | Modifier.FINAL | Modifier.STATIC)) == 0,
        "must not be private, final or static, because no proxy can intercept it");
    Class<?> result = method.getReturnType();
    boolean deferred = Future.class.isAssignableFrom(result) || CompletionStage.class.isAssignableFrom(result)
        || result.getName().startsWith("reactor.");
    require(!deferred || Future.class.isAssignableFrom(result) && isAsync(beans), // such a future only carries the method's result
        "must not be asynchronous, because its work would be outside the transaction");
    require(annotation instanceof AssentTransactional || !isAsync(beans),
        "must not be @Async, because its work would be outside the transaction");
    TransactionAttribute local = localAttribute(beans);
    boolean inBranch = annotation instanceof AssentTransactional outer ? outer.own() : !external && !(annotation instanceof AssentValidate);
    if (local != null && inBranch) {
      checkAttributes(local);
      require(local.getPropagationBehavior() != TransactionDefinition.PROPAGATION_REQUIRES_NEW
          && local.getPropagationBehavior() != TransactionDefinition.PROPAGATION_NOT_SUPPORTED,
          "must not have the propagation REQUIRES_NEW or NOT_SUPPORTED, because its work would be outside the transaction");
      String qualifier = local.getQualifier();
      String manager = qualifier == null ? null : beans.resolveEmbeddedValue(qualifier);
      require(manager == null || manager.isEmpty() || beans.getBean(PlatformTransactionManager.class)
          == BeanFactoryAnnotationUtils.qualifiedBeanOfType(beans, TransactionManager.class, manager),
          "must use the primary transaction manager, because its work would be outside the transaction");
    }
    checkCaches(beans);
    if (annotation instanceof AssentTransactional || annotation instanceof AssentJoin) {
      boolean own = hasOwnBranch();
      require(!own || properties.own() != null, "needs the setting assent.own: the service name of the agent on this database"
          + (annotation instanceof AssentTransactional ? ". If the method only calls other services, set own = false instead" : ""));
      require(own || !((AssentTransactional) annotation).lockAtBegin(), "has no own branch to lock at the begin: remove lockAtBegin");
      require(!beans.containsSingleton(bean) || AopUtils.isAopProxy(beans.getBean(bean)), "has no effect, because its bean has no proxy");
    } else {
      require(beans.containsBean("assentParticipant"), // the application's own Participant beans do not serve annotations
          "needs the setting assent.participant.name, and a servlet web application or assent.participant.listen");
    }
  }

  private void checkCaches(ConfigurableListableBeanFactory beans) {
    Class<?> type = Objects.requireNonNull(AutoProxyUtils.determineTargetClass(beans, bean));
    if (annotation instanceof AssentJoin || annotation instanceof AssentOperation) {
      new CacheCheck(beans).checkWithoutOutcome(method, type);
    } else if (!external && !(annotation instanceof AssentValidate)) {
      new CacheCheck(beans).checkDeferrable(method, type, beans.containsSingleton(bean) ? beans.getBean(bean) : null);
    }
  }

  /** Warns of the attributes of {@code @Transactional} that {@link LocalAttributes} does not apply. */
  private void checkAttributes(TransactionAttribute local) {
    if (local instanceof RuleBasedTransactionAttribute rules
        && rules.getRollbackRules().stream().anyMatch(NoRollbackRuleAttribute.class::isInstance)) {
      warn("ignores noRollbackFor, because every exception rolls a branch back: catch the exception in the method");
    }
    if (annotation instanceof AssentTransactional || annotation instanceof AssentJoin) {
      return;
    }
    if (local.isReadOnly() || local.getTimeout() != TransactionDefinition.TIMEOUT_DEFAULT) {
      warn("does not enforce readOnly or a timeout, because it shares its local transaction: give the method a plain @Transactional");
    }
  }

  private boolean isAsync(ConfigurableListableBeanFactory beans) {
    return AnnotatedElementUtils.findMergedAnnotation(method, Async.class) != null || beans.findAnnotationOnBean(bean, Async.class) != null;
  }

  void addTo(Participant.Builder builder, ConfigurableListableBeanFactory beans) {
    if (annotation instanceof AssentOperation operation) {
      String name = operation.value().isEmpty() ? method.getName() : operation.value();
      Invoker plain = invoker(beans);
      builder.operationWithResult(name, payloadType(), (call, payload) -> EnclosingWork.ofOperation(() -> plain.call(call, payload)),
          locks(operation));
    } else if (annotation instanceof AssentAction action) {
      Lock[] locks = Stream.of(action.locks()).map(Lock::exclusive).toArray(Lock[]::new);
      if (external) {
        builder.externalAction(actionName(), payloadType(), invoker(beans)::call, locks);
      } else {
        builder.actionWithResult(actionName(), payloadType(), deferringCaches(beans)::call, locks);
      }
      if (!action.timeout().isEmpty()) {
        builder.timeout(DurationStyle.detectAndParse(action.timeout()));
      }
    } else if (annotation instanceof AssentUndo && external) {
      builder.externalUndo(actionName(), payloadType(), invoker(beans)::call);
    } else if (annotation instanceof AssentUndo) {
      builder.undo(actionName(), payloadType(), deferringCaches(beans)::call);
    } else if (annotation instanceof AssentValidate validate) {
      require(method.getParameterCount() == 1, "must take only the payload");
      builder.validate(validate.value(), payloadType(),
          payload -> ReflectionUtils.invokeMethod(invocable(beans), beans.getBean(bean), payload));
    }
    boolean isHandler = annotation instanceof AssentOperation || annotation instanceof AssentAction || annotation instanceof AssentUndo;
    TransactionAttribute local = localAttribute(beans);
    Database.Isolation level = local == null ? null : LocalAttributes.isolation(local);
    if (isHandler && !external && level != null) { // its local transaction begins before the call, so Spring would ignore the level
      builder.isolation(level);
    }
  }

  private @Nullable TransactionAttribute localAttribute(ConfigurableListableBeanFactory beans) {
    return LocalAttributes.source(beans).getTransactionAttribute(method, AutoProxyUtils.determineTargetClass(beans, bean));
  }

  private static Lock[] locks(AssentOperation operation) {
    Stream<Lock> exclusive = Stream.of(operation.locks()).map(Lock::exclusive);
    Stream<Lock> shared = Stream.of(operation.sharedLocks()).map(Lock::shared);
    Stream<Lock> update = Stream.of(operation.updateLocks()).map(Lock::update);
    return Stream.concat(Stream.concat(exclusive, shared), update).toArray(Lock[]::new);
  }

  private Class<?> contextType() {
    return external ? ExternalCall.class : Call.class;
  }

  @SuppressWarnings("unchecked")
  private Class<Object> payloadType() {
    List<Type> types = Stream.of(method.getGenericParameterTypes()).filter(type -> type != contextType()).toList();
    require(types.size() == 1 && types.get(0) instanceof Class,
        "must take one payload of a non-generic type, and optionally its " + contextType().getSimpleName());
    return (Class<Object>) types.get(0);
  }

  /** Returns the method as the bean's proxy has it, so that other advice applies. */
  private Method invocable(BeanFactory beans) {
    Method selected = AopUtils.selectInvocableMethod(method, beans.getBean(bean).getClass());
    ReflectionUtils.makeAccessible(selected);
    return selected;
  }

  private Invoker invoker(BeanFactory beans) {
    SingletonSupplier<Method> invocable = SingletonSupplier.of(() -> invocable(beans));
    return (call, payload) -> {
      Object[] arguments = Stream.of(method.getParameterTypes()).map(type -> type == contextType() ? call : payload).toArray();
      try {
        return invocable.obtain().invoke(beans.getBean(bean), arguments);
      } catch (InvocationTargetException e) {
        throw e.getCause() instanceof Exception cause ? cause : e;
      }
    };
  }

  /** Lets the method's changes to caches wait for its commit. */
  private Invoker deferringCaches(BeanFactory beans) {
    Invoker plain = invoker(beans);
    return (call, payload) -> new CacheChanges(method).collectInBranch(() -> Optional.ofNullable(plain.call(call, payload))).orElse(null);
  }

  private void require(boolean condition, String problem) {
    if (!condition) {
      throw new IllegalStateException(describe(problem));
    }
  }

  private void warn(String problem) {
    System.getLogger("io.github.assenttx").log(Level.WARNING, "ATTRIBUTE_IGNORED: " + describe(problem));
  }

  private String describe(String problem) {
    return "@" + annotation.annotationType().getSimpleName() + " on " + ClassUtils.getQualifiedMethodName(method) + " " + problem;
  }
}
