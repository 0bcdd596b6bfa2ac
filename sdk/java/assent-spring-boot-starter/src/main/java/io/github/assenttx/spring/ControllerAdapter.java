package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.BeanFactoryUtils;
import org.springframework.context.ApplicationContext;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.AnnotationAwareOrderComparator;
import org.springframework.web.context.request.NativeWebRequest;
import org.springframework.web.context.request.async.CallableProcessingInterceptor;
import org.springframework.web.context.request.async.WebAsyncUtils;
import org.springframework.web.method.HandlerMethod;
import org.springframework.web.servlet.HandlerAdapter;
import org.springframework.web.servlet.ModelAndView;
import org.springframework.web.servlet.function.HandlerFunction;
import org.springframework.web.servlet.support.RequestContextUtils;

/**
 * Surrounds a controller with a {@link ControllerCall}, and leaves the rest to the usual adapter. A HandlerInterceptor would also
 * surround the application's exception handlers and some of its interceptors, whose writes are not the caller's work.
 */
final class ControllerAdapter implements HandlerAdapter, Ordered {
  /** A DispatcherServlet with its own context also has its own adapters. */
  private final Map<ApplicationContext, List<HandlerAdapter>> others = new ConcurrentHashMap<>();
  private final Supplier<Assent> assent;

  ControllerAdapter(Supplier<Assent> assent) {
    this.assent = assent;
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public boolean supports(Object handler) {
    return (handler instanceof HandlerMethod || handler instanceof HandlerFunction) && CurrentRequest.invitesJoin(CurrentRequest::header);
  }

  @Override
  public @Nullable ModelAndView handle(HttpServletRequest request, HttpServletResponse response, Object handler) throws Exception {
    String name = request.getMethod() + " " + request.getRequestURI();
    WebAsyncUtils.getAsyncManager(request).registerCallableInterceptor(AroundCallable.class, new AroundCallable(name, assent));
    ControllerCall.start(name, assent);
    try {
      return usual(request, handler).handle(request, response, handler);
    } finally {
      ControllerCall.end();
    }
  }

  /** A Callable that a controller returns is the rest of that controller, on another thread. */
  private record AroundCallable(String name, Supplier<Assent> assent) implements CallableProcessingInterceptor {
    @Override
    public <T> void preProcess(NativeWebRequest request, Callable<T> task) {
      ControllerCall.start(name, assent);
    }

    @Override
    public <T> void postProcess(NativeWebRequest request, Callable<T> task, @Nullable Object result) {
      ControllerCall.end();
    }
  }

  /** Spring 6 requires this method. Its adapters for both kinds of handler return the same value. */
  public long getLastModified(HttpServletRequest request, Object handler) {
    return -1;
  }

  private HandlerAdapter usual(HttpServletRequest request, Object handler) throws ServletException {
    ApplicationContext context = Objects.requireNonNull(RequestContextUtils.findWebApplicationContext(request));
    return others.computeIfAbsent(context, ControllerAdapter::findOthers).stream().filter(adapter -> adapter.supports(handler)).findFirst()
        .orElseThrow(() -> new ServletException("no adapter for the handler " + handler));
  }

  /** Finds and sorts the adapters as a DispatcherServlet does. */
  private static List<HandlerAdapter> findOthers(ApplicationContext context) {
    return BeanFactoryUtils.beansOfTypeIncludingAncestors(context, HandlerAdapter.class, true, false).values().stream()
        .filter(adapter -> !(adapter instanceof ControllerAdapter)).sorted(AnnotationAwareOrderComparator.INSTANCE).toList();
  }
}
