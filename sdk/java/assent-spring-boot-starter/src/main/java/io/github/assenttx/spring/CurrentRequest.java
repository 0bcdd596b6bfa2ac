package io.github.assenttx.spring;

import io.github.assenttx.Headers;
import io.github.assenttx.Tx;
import jakarta.servlet.http.HttpServletRequest;
import org.jspecify.annotations.Nullable;
import org.springframework.util.StringUtils;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** The HTTP request that this thread serves, if the application has Spring's web support. */
final class CurrentRequest {
  /** This request attribute says that the caller's transaction was joined or deliberately left alone, or NOT_JOINED reported. */
  static final String HANDLED = "io.github.assenttx.handled";

  private static final boolean HAS_WEB = AssentAutoConfiguration.isPresent("jakarta.servlet.http.HttpServletRequest")
      && AssentAutoConfiguration.isPresent("org.springframework.web.context.request.RequestContextHolder");

  private CurrentRequest() {}

  static @Nullable String header(String name) {
    return HAS_WEB ? Web.header(name) : null;
  }

  /** The coordinator's calls to actions name their transaction too, but they are already one of its branches. */
  static boolean invitesJoin(Headers headers) {
    return StringUtils.hasText(headers.get(Tx.HEADER)) && headers.get("Assent-Branch") == null;
  }

  static void markHandled() {
    if (HAS_WEB) {
      Web.markHandled();
    }
  }

  private static final class Web {
    static @Nullable String header(String name) {
      HttpServletRequest request = active();
      return request == null ? null : request.getHeader(name);
    }

    static void markHandled() {
      HttpServletRequest request = active();
      if (request != null) {
        request.setAttribute(HANDLED, true);
      }
    }

    /** A task may have a copy of a completed request's context, whose request object the server has reused for another caller. */
    private static @Nullable HttpServletRequest active() {
      if (!(RequestContextHolder.getRequestAttributes() instanceof ServletRequestAttributes web)) {
        return null;
      }
      try {
        web.getAttribute(HANDLED, ServletRequestAttributes.SCOPE_REQUEST);
        return web.getRequest();
      } catch (IllegalStateException completed) {
        return null;
      }
    }
  }
}
