package io.github.assenttx;

import java.net.URI;
import java.net.http.HttpClient;
import java.time.Duration;
import java.util.List;

/** The default HTTP clients. Each has a thread of its own, so it is shared, and created on first use. */
final class HttpClients {
  private HttpClients() {}

  static HttpClient.Builder builder() {
    return HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).connectTimeout(Duration.ofSeconds(2));
  }

  static HttpClient shared(List<URI> endpoints) {
    return endpoints.stream().allMatch(url -> url.getScheme().equals("http")) ? Direct.CLIENT : Pooled.CLIENT;
  }

  /**
   * Reads responses on the selector's thread, which is cheaper than waking another. So {@link BoundedBody} must never block. The JDK's
   * own retry also resolves the host on that thread, but the first attempt has usually left the address in the JVM's cache.
   */
  private static final class Direct {
    static final HttpClient CLIENT = builder().executor(Runnable::run).build();
  }

  /** TLS needs the JDK's thread pool, because the check of one certificate could otherwise hold up every request. */
  private static final class Pooled {
    static final HttpClient CLIENT = builder().build();
  }
}
