package io.github.assenttx.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.assenttx.Participant;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletRequestWrapper;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.util.function.SingletonSupplier;

/** Serves the participant's routes, and passes no request on. */
final class ParticipantFilter implements Filter {
  private static final Pattern LOOPBACK = Pattern.compile("127\\..*|\\[?(::1|0:0:0:0:0:0:0:1)]?");

  private final SingletonSupplier<Participant> participant;
  private final String path;

  // Filters are created before the web server starts, which is too early for JPA and the application's beans.
  ParticipantFilter(ObjectProvider<Participant> participant, String path) {
    this.participant = SingletonSupplier.of(participant::getObject);
    this.path = path;
  }

  @Override
  public void doFilter(ServletRequest servletRequest, ServletResponse servletResponse, FilterChain chain) throws IOException {
    HttpServletRequest request = (HttpServletRequest) servletRequest;
    HttpServletResponse response = (HttpServletResponse) servletResponse;
    String route = (request.getServletPath() + Objects.requireNonNullElse(request.getPathInfo(), "")).substring(path.length());
    Participant.Request call = new Participant.Request(request.getMethod(), route, request.getQueryString(), request::getHeader,
        request.getInputStream(), isLocal(request));
    ExternalCalls.Work work = () -> participant.obtain().handle(call, (result, headers) -> send(result, headers, request, response));
    if (participant.obtain().isExternal(route)) {
      ExternalCalls.run(request, response, work);
    } else {
      work.run();
    }
  }

  private static void send(Participant.Response result, Map<String, String> headers, HttpServletRequest request,
      HttpServletResponse response) throws IOException {
    byte[] body = result.body().getBytes(UTF_8);
    response.setStatus(result.status());
    headers.forEach((name, value) -> {
      if (!name.equals("Connection") || request.getProtocol().startsWith("HTTP/1")) { // HTTP/2 forbids that header
        response.setHeader(name, value);
      }
    });
    response.setContentLength(body.length);
    response.getOutputStream().write(body);
    response.flushBuffer();
  }

  /** Forwarding headers can make any request seem to come from loopback, so this looks behind wrappers, and at both ends. */
  static boolean isLocal(ServletRequest request) {
    if (request instanceof ServletRequestWrapper wrapper) {
      return isLocal(wrapper.getRequest());
    }
    return LOOPBACK.matcher(request.getRemoteAddr()).matches() && LOOPBACK.matcher(request.getLocalAddr()).matches()
        && request instanceof HttpServletRequest http && http.getHeader("Forwarded") == null && http.getHeader("X-Forwarded-For") == null;
  }
}
