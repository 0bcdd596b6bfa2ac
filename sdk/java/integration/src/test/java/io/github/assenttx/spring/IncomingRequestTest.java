package io.github.assenttx.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.assenttx.Tx;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Level;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

class IncomingRequestTest {
  /** Returns a request that names a transaction, or its response. */
  private static <T> T exchange(Class<T> type, String verb, int status) {
    return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, (proxy, method, arguments) ->
        switch (method.getName()) {
          case "getHeader" -> Tx.HEADER.equals(arguments[0]) ? "id" : null;
          case "getMethod" -> verb;
          case "getStatus" -> status;
          case "isAsyncStarted" -> false;
          default -> null;
        }));
  }

  @Test
  void completedRequestIsNotJoined() {
    ServletRequestAttributes attributes = new ServletRequestAttributes(exchange(HttpServletRequest.class, "POST", 200));
    RequestContextHolder.setRequestAttributes(attributes);
    try {
      assertTrue(CurrentRequest.invitesJoin(CurrentRequest::header));
      attributes.requestCompleted();
      assertFalse(CurrentRequest.invitesJoin(CurrentRequest::header));
    } finally {
      RequestContextHolder.resetRequestAttributes();
    }
  }

  @ParameterizedTest
  @CsvSource({"POST, 200, 1", "POST, 403, 0", "GET, 200, 0"})
  void successfulWriteWithoutAJoinIsLogged(String verb, int status, int warnings) throws Exception {
    Logger log = Logger.getLogger("io.github.assenttx");
    Level level = log.getLevel();
    List<String> messages = new CopyOnWriteArrayList<>();
    log.setLevel(Level.WARNING);
    log.setFilter(entry -> !messages.add(entry.getMessage()));
    try {
      new UnjoinedFilter(null, AssentProperties.Unjoined.WARN).doFilter(exchange(HttpServletRequest.class, verb, status),
          exchange(HttpServletResponse.class, verb, status), (request, response) -> response.flushBuffer());
    } finally {
      log.setFilter(null);
      log.setLevel(level);
    }
    assertEquals(warnings, messages.stream().filter(message -> message.startsWith("NOT_JOINED")).count());
  }
}
