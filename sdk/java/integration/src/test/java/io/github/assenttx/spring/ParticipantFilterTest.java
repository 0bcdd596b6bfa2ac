package io.github.assenttx.spring;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.lang.reflect.Proxy;
import org.junit.jupiter.api.Test;

class ParticipantFilterTest {
  private static HttpServletRequest request(String remote, String local, String forwardedFor) {
    return (HttpServletRequest) Proxy.newProxyInstance(HttpServletRequest.class.getClassLoader(), new Class<?>[] {HttpServletRequest.class},
        (proxy, method, arguments) -> switch (method.getName()) {
          case "getRemoteAddr" -> remote;
          case "getLocalAddr" -> local;
          default -> "X-Forwarded-For".equals(arguments[0]) ? forwardedFor : null;
        });
  }

  @Test
  void forwardingHeadersDoNotMakeARequestLocal() {
    assertTrue(ParticipantFilter.isLocal(request("127.0.0.1", "127.0.0.1", null)));
    // The server has replaced the address, and removed the header.
    assertFalse(ParticipantFilter.isLocal(request("127.0.0.1", "192.0.2.1", null)));
    // A filter hides the header of a proxy on this host.
    assertFalse(ParticipantFilter.isLocal(new HttpServletRequestWrapper(request("127.0.0.1", "127.0.0.1", "127.0.0.1")) {
      @Override
      public String getHeader(String name) {
        return null;
      }
    }));
  }
}
