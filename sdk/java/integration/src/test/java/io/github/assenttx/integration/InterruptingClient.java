package io.github.assenttx.integration;

import io.github.assenttx.Assent;
import io.github.assenttx.Interceptor;
import io.github.assenttx.spring.AssentCustomizer;
import java.net.URI;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;

/** Interrupts one thread at a chosen step. Each request has two steps: sending it, and receiving its response. */
final class InterruptingClient extends Interceptor implements AssentCustomizer {
  private volatile Thread victim;
  private int stepsLeft;
  /** Sees each request before it is sent. */
  volatile Consumer<Request> observer = request -> {};
  /** Replaces the URL of each request. */
  volatile UnaryOperator<URI> route = UnaryOperator.identity();

  record Request(String method, URI uri) {}

  @Override
  public void customize(Assent.Builder builder) {
    install(builder);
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
  protected URI beforeRequest(String method, URI uri) throws InterruptedException {
    observer.accept(new Request(method, uri));
    step();
    return route.apply(uri);
  }

  @Override
  protected void afterResponse() throws InterruptedException {
    step();
  }
}
