package io.github.assenttx;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.InetSocketAddress;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;

/** An HTTP server for a participant alone. Requests that wait for a transaction cannot occupy the threads that its commit needs. */
public final class Listener implements AutoCloseable {
  private static final int MAX_THREADS = 1024;
  private static final int MAX_EXTERNAL_THREADS = 64;

  private final ExecutorService threads = new ThreadPoolExecutor(0, MAX_THREADS, 1, TimeUnit.MINUTES, new SynchronousQueue<>());
  private final HttpServer server;
  private final String url;
  private final RunningCalls running;

  Listener(InetSocketAddress address, String path, HttpHandler handler, Predicate<HttpExchange> isExternal, RunningCalls running)
      throws IOException {
    this.running = running;
    // Without this, each response waits for a delayed ACK. The JDK reads it when its first server starts, and has no other setting.
    System.getProperties().putIfAbsent("sun.net.httpserver.nodelay", "true");
    server = HttpServer.create();
    server.createContext(path, exchange -> {
      // The retries of calls to a hung provider would fill any pool. Changing threads costs CPU time, so only the excess does.
      if (running.count() >= MAX_EXTERNAL_THREADS && isExternal.test(exchange)) {
        Thread.startVirtualThread(() -> serve(handler, exchange));
      } else {
        handler.handle(exchange);
      }
    });
    server.setExecutor(threads);
    server.bind(address, MAX_THREADS);
    server.start();
    String host = address.getAddress().isAnyLocalAddress() ? "127.0.0.1" : address.getHostString().replace("0:0:0:0:0:0:0:1", "::1");
    url = "http://" + (host.contains(":") ? "[" + host + "]" : host) + ":" + server.getAddress().getPort() + path;
  }

  private static void serve(HttpHandler handler, HttpExchange exchange) {
    try {
      handler.handle(exchange);
    } catch (IOException e) {
      Assent.LOG.log(Level.DEBUG, "the coordinator has disconnected, and will retry its call", e);
    }
  }

  /** Returns the base URL for {@link Participant#register}. It is on loopback if the server listens on all interfaces. */
  public String url() {
    return url;
  }

  /**
   * Stops the server, and waits for the running calls of external actions, up to their timeouts. Other calls continue, and the coordinator
   * retries them for their responses.
   */
  @Override
  public void close() {
    server.stop((int) Math.ceilDiv(running.millisLeft(), 1000));
    threads.shutdown();
  }
}
