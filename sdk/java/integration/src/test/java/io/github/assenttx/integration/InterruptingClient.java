package io.github.assenttx.integration;

import io.github.assenttx.Assent;
import io.github.assenttx.spring.AssentCustomizer;
import java.io.IOException;
import java.net.Authenticator;
import java.net.CookieHandler;
import java.net.ProxySelector;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandler;
import java.net.http.HttpResponse.PushPromiseHandler;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;

/** An HTTP client that interrupts one thread at a chosen step. Each request has two steps: sending it, and receiving its response. */
final class InterruptingClient extends HttpClient implements AssentCustomizer {
  private final HttpClient http = HttpClient.newBuilder().version(Version.HTTP_1_1).build();
  private volatile Thread victim;
  private int stepsLeft;
  /** Sees each request before it is sent. */
  volatile Consumer<HttpRequest> observer = request -> {};
  /** Replaces the URL of each request. */
  volatile UnaryOperator<URI> route = UnaryOperator.identity();

  @Override
  public void customize(Assent.Builder builder) {
    builder.httpClient(this);
  }

  /** Lets the current thread take this many steps, and interrupts the next one. */
  void interruptAfter(int steps) {
    stepsLeft = steps;
    victim = Thread.currentThread();
  }

  void disarm() {
    victim = null;
  }

  private void step() throws InterruptedException {
    if (Thread.currentThread() == victim && stepsLeft-- == 0) {
      throw new InterruptedException();
    }
  }

  @Override
  public <T> HttpResponse<T> send(HttpRequest request, BodyHandler<T> handler) throws IOException, InterruptedException {
    observer.accept(request);
    step();
    HttpResponse<T> response = http.send(HttpRequest.newBuilder(request, (name, value) -> true).uri(route.apply(request.uri())).build(),
        handler);
    step();
    return response;
  }

  @Override
  public <T> CompletableFuture<HttpResponse<T>> sendAsync(HttpRequest request, BodyHandler<T> handler) {
    return http.sendAsync(request, handler);
  }

  @Override
  public <T> CompletableFuture<HttpResponse<T>> sendAsync(HttpRequest request, BodyHandler<T> handler, PushPromiseHandler<T> pushes) {
    return http.sendAsync(request, handler, pushes);
  }

  @Override
  public Optional<CookieHandler> cookieHandler() {
    return http.cookieHandler();
  }

  @Override
  public Optional<Duration> connectTimeout() {
    return http.connectTimeout();
  }

  @Override
  public Redirect followRedirects() {
    return http.followRedirects();
  }

  @Override
  public Optional<ProxySelector> proxy() {
    return http.proxy();
  }

  @Override
  public SSLContext sslContext() {
    return http.sslContext();
  }

  @Override
  public SSLParameters sslParameters() {
    return http.sslParameters();
  }

  @Override
  public Optional<Authenticator> authenticator() {
    return http.authenticator();
  }

  @Override
  public Version version() {
    return http.version();
  }

  @Override
  public Optional<Executor> executor() {
    return http.executor();
  }
}
