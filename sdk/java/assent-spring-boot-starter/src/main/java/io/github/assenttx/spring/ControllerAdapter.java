package io.github.assenttx.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.core.Ordered;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.method.HandlerMethod;
import org.springframework.web.servlet.HandlerAdapter;
import org.springframework.web.servlet.ModelAndView;
import org.springframework.web.servlet.function.HandlerFunction;

/**
 * Surrounds a controller with a {@link ControllerCall}, and leaves the rest to the usual adapter. A HandlerInterceptor would also
 * surround the application's exception handlers and some of its interceptors, whose writes are not the caller's work.
 */
final class ControllerAdapter implements HandlerAdapter, Ordered {
  private final SingletonSupplier<List<HandlerAdapter>> others;

  ControllerAdapter(ObjectProvider<HandlerAdapter> adapters) {
    this.others = SingletonSupplier.of(() -> adapters.orderedStream().filter(adapter -> !(adapter instanceof ControllerAdapter)).toList());
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public boolean supports(Object handler) {
    return (handler instanceof HandlerMethod || handler instanceof HandlerFunction) && CurrentRequest.invitesJoin(CurrentRequest::header)
        && usual(handler).isPresent();
  }

  @Override
  public @Nullable ModelAndView handle(HttpServletRequest request, HttpServletResponse response, Object handler) throws Exception {
    ControllerCall.start(request.getMethod() + " " + request.getRequestURI());
    try {
      return usual(handler).orElseThrow().handle(request, response, handler);
    } finally {
      ControllerCall.end();
    }
  }

  /** Spring 6 requires this method. Its adapters for both kinds of handler return the same value. */
  @Override
  @SuppressWarnings("deprecation")
  public long getLastModified(HttpServletRequest request, Object handler) {
    return -1;
  }

  private Optional<HandlerAdapter> usual(Object handler) {
    return others.obtain().stream().filter(adapter -> adapter.supports(handler)).findFirst();
  }
}
