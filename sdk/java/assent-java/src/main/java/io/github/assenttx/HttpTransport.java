package io.github.assenttx;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.time.Duration;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedDeque;
import javax.net.ssl.SSLContext;
import org.apache.hc.core5.http.HttpException;
import org.jspecify.annotations.Nullable;

/**
 * Sends requests on the caller's thread, over connections that it keeps open. The JDK's client hands each request between threads, which
 * costs more CPU time than the rest of a submission.
 *
 * <p>Only httpcore5 is used, because Spring Boot would switch the application's own HTTP clients to httpclient5 if it found that library.
 */
final class HttpTransport implements Transport {
  /** Shorter than the time after which nodes and the usual load balancers drop an idle connection. */
  private static final long IDLE_MILLIS = 30_000;

  /** The builder's settings. A null context or selector means the JVM's default. */
  record Options(@Nullable SSLContext tls, @Nullable ProxySelector proxies, @Nullable String proxyAuthorization, Duration connectTimeout) {
    static final Options DEFAULT = new Options(null, null, null, Duration.ofSeconds(2));
  }

  /** Where a connection leads. */
  record Route(boolean secure, String host, int port, @Nullable InetSocketAddress proxy) {}

  /** Serves every client without settings of its own, so that short-lived clients leave no connections behind. */
  private static final HttpTransport SHARED = new HttpTransport(Options.DEFAULT);

  private final Options options;
  /** The most recently used connection comes first, so that those of a past peak stay idle and expire. */
  private final Map<Route, Deque<HttpConnection>> idle = new ConcurrentHashMap<>();

  private HttpTransport(Options options) {
    this.options = options;
  }

  static Transport of(Options options) {
    return options.equals(Options.DEFAULT) ? SHARED : new HttpTransport(options);
  }

  @Override
  public Response send(Request request, long waitMillis) throws Failure, InterruptedException {
    checkInterrupt();
    HttpConnection connection = null;
    boolean maybeSent = false;
    boolean kept = false;
    try {
      Route route = route(request.uri());
      Deque<HttpConnection> pool = idle.computeIfAbsent(route, _ -> new ConcurrentLinkedDeque<>());
      connection = take(pool, waitMillis);
      if (connection == null) {
        connection = new HttpConnection(route, options);
        connection.connect(waitMillis);
      }
      maybeSent = true;
      Response response = connection.exchange(request);
      if (connection.isReusable()) {
        connection.closeAfter(IDLE_MILLIS);
        pool.push(connection);
        kept = true;
      }
      return response;
    } catch (IOException | HttpException | RuntimeException e) { // a malformed response can cause any of these
      checkInterrupt();
      boolean timedOut = e instanceof SocketTimeoutException || connection != null && connection.hasExpired();
      throw new Failure(timedOut ? (maybeSent ? "request" : "connection") + " timed out" : e.toString(), maybeSent, timedOut);
    } finally {
      if (connection != null && !kept) {
        connection.close();
      }
    }
  }

  private static void checkInterrupt() throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
  }

  private static @Nullable HttpConnection take(Deque<HttpConnection> pool, long waitMillis) {
    for (HttpConnection connection = pool.poll(); connection != null; connection = pool.poll()) {
      connection.closeAfter(waitMillis); // first, so that the idle time cannot end after the check
      if (connection.isQuiet()) {
        return connection;
      }
      connection.close();
    }
    return null;
  }

  private Route route(URI uri) {
    ProxySelector selector = options.proxies() == null ? ProxySelector.getDefault() : options.proxies();
    List<Proxy> proxies = selector == null ? List.of() : selector.select(uri);
    boolean proxied = !proxies.isEmpty() && proxies.getFirst().type() == Proxy.Type.HTTP;
    boolean secure = uri.getScheme().equals("https");
    int port = uri.getPort() >= 0 ? uri.getPort() : secure ? 443 : 80;
    return new Route(secure, uri.getHost(), port, proxied ? (InetSocketAddress) proxies.getFirst().address() : null);
  }
}
