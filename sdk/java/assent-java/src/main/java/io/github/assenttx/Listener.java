package io.github.assenttx;

import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** An HTTP server for a participant alone. Requests that wait for a transaction cannot occupy the threads that its commit needs. */
public final class Listener implements AutoCloseable {
  private static final int MAX_THREADS = 1024;

  private final ExecutorService threads = new ThreadPoolExecutor(0, MAX_THREADS, 1, TimeUnit.MINUTES, new SynchronousQueue<>());
  private final HttpServer server;
  private final String url;

  Listener(InetSocketAddress address, String path, HttpHandler handler) throws IOException {
    // Without this, each response waits for a delayed ACK. The JDK reads it when its first server starts, and has no other setting.
    System.getProperties().putIfAbsent("sun.net.httpserver.nodelay", "true");
    server = HttpServer.create();
    server.createContext(path, handler);
    server.setExecutor(threads);
    server.bind(address, MAX_THREADS);
    server.start();
    String host = address.getAddress().isAnyLocalAddress() ? "127.0.0.1" : address.getHostString().replace("0:0:0:0:0:0:0:1", "::1");
    url = "http://" + (host.contains(":") ? "[" + host + "]" : host) + ":" + server.getAddress().getPort() + path;
  }

  /** Returns the base URL for {@link Participant#register}. It is on loopback if the server listens on all interfaces. */
  public String url() {
    return url;
  }

  /** Stops the server. Running calls continue, and the coordinator retries them for their responses. */
  @Override
  public void close() {
    server.stop(0);
    threads.shutdown();
  }
}
