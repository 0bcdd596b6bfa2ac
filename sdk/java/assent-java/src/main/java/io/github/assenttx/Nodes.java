package io.github.assenttx;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.URI;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** The configured endpoints: which one is in use, and which cluster each belongs to. */
final class Nodes {
  static final String CLUSTER_HEADER = "Assent-Cluster";

  /** How long the first request waits for the other endpoints, once one has named its cluster. */
  private static final long GRACE_MILLIS = 250;
  private static final long PROBE_MILLIS = 2000;
  /** How long a probe for the successor of a suspect endpoint may take, and the least time between two rounds of them. */
  private static final long SUSPECT_MILLIS = 1000;

  private final Transport http;
  private final List<URI> urls;
  private final Map<URI, String> clusters = new ConcurrentHashMap<>();
  private final AtomicInteger current = new AtomicInteger();
  private final RetryBudget retryBudget = new RetryBudget();
  private final Breaker breaker = new Breaker();
  private String cluster = "";
  private long nextProbeNanos = System.nanoTime();

  Nodes(Transport http, List<URI> urls) {
    this.http = http;
    this.urls = urls;
  }

  List<URI> urls() {
    return urls;
  }

  int size() {
    return urls.size();
  }

  RetryBudget retryBudget() {
    return retryBudget;
  }

  Breaker breaker() {
    return breaker;
  }

  URI current() {
    return urls.get(current.get());
  }

  void failed(URI url) {
    forget(url);
    skip(url);
  }

  /** Has an endpoint identified anew before its next request, because its address may have been reassigned. */
  void forget(URI url) {
    clusters.remove(url);
  }

  /**
   * Leaves an endpoint at which a request ran out of time, but only for one that passes a probe. The request may have been waiting for a
   * lock, and the next endpoint may be the frozen one.
   */
  synchronized void suspect(URI url) {
    long now = System.nanoTime();
    int index = current.get();
    if (urls.get(index).equals(url) && now - nextProbeNanos >= 0) {
      nextProbeNanos = now + TimeUnit.MILLISECONDS.toNanos(SUSPECT_MILLIS);
      Background.WORKERS.execute(() -> moveToHealthy(index));
    }
  }

  private void moveToHealthy(int from) {
    for (int offset = 1; offset < urls.size() && current.get() == from; offset++) {
      int other = (from + offset) % urls.size();
      URI url = urls.get(other);
      try {
        if (send(Transport.Request.get(url + "/readyz"), SUSPECT_MILLIS).status() < 500) {
          current.compareAndSet(from, other);
        }
      } catch (IOException | InterruptedException e) {
        Assent.LOG.log(Level.DEBUG, () -> url + " is not ready: " + e);
      }
    }
  }

  void skip(URI url) {
    int index = urls.indexOf(url);
    current.compareAndSet(index, (index + 1) % urls.size());
  }

  /** Returns the cluster for a new transaction. It changes only once every endpoint belongs to the same other cluster. */
  String cluster(long waitMillis) throws IOException, InterruptedException {
    String known = settle("");
    return known.isEmpty() ? askForCluster(waitMillis) : known;
  }

  /** Like {@link #cluster}, but identifies every endpoint anew. */
  String askForCluster(long waitMillis) throws IOException, InterruptedException {
    try {
      return settle(discover(waitMillis));
    } catch (AssentException mixed) { // requests skip an endpoint that has been reassigned, so that is no reason to give up the cluster
      String known = settle("");
      if (known.isEmpty()) {
        throw mixed;
      }
      return known;
    }
  }

  private synchronized String settle(String discovered) {
    if (cluster.isEmpty()) {
      cluster = discovered;
    } else if (allForeign(cluster)) {
      Set<String> found = Set.copyOf(clusters.values());
      cluster = found.size() == 1 ? found.iterator().next() : cluster;
    }
    return cluster;
  }

  private String discover(long waitMillis) throws IOException, InterruptedException {
    CountDownLatch first = new CountDownLatch(1);
    CountDownLatch all = new CountDownLatch(urls.size());
    Map<URI, String> found = new ConcurrentHashMap<>();
    Map<URI, Exception> failures = new ConcurrentHashMap<>();
    for (URI url : urls) {
      Background.WORKERS.execute(() -> {
        try {
          found.put(url, identify(url, waitMillis));
        } catch (IOException | InterruptedException e) {
          failures.put(url, e);
        } finally {
          all.countDown();
          if (found.containsKey(url) || all.getCount() == 0) {
            first.countDown();
          }
        }
      });
    }
    if (!first.await(waitMillis, TimeUnit.MILLISECONDS)) {
      throw new Transport.Failure("no endpoint responded", false, true);
    }
    try {
      all.await(GRACE_MILLIS, TimeUnit.MILLISECONDS);
    } catch (InterruptedException e) { // keep the result, or every short call would wait for a frozen endpoint again
      Thread.currentThread().interrupt();
    }
    Set<String> ids = Set.copyOf(found.values());
    if (ids.size() > 1) {
      throw new AssentException("the endpoints belong to different clusters: " + found, null);
    }
    if (ids.isEmpty()) {
      throw new IOException("no endpoint is reachable: " + failures);
    }
    List<URI> reachable = List.copyOf(found.keySet());
    current.set(urls.indexOf(reachable.get(ThreadLocalRandom.current().nextInt(reachable.size())))); // spreads the clients over the nodes
    return ids.iterator().next();
  }

  boolean belongs(URI url, String expected, long waitMillis) throws IOException, InterruptedException {
    return expected.equals(clusters.get(url)) || expected.equals(identify(url, waitMillis));
  }

  boolean anyReady() {
    int first = current.get();
    for (int i = 0; i < urls.size(); i++) {
      URI url = urls.get((first + i) % urls.size());
      try {
        if (send(Transport.Request.get(url + "/readyz"), PROBE_MILLIS).status() == 200) {
          return true;
        }
      } catch (IOException e) {
        Assent.LOG.log(Level.DEBUG, () -> url + " is not ready: " + e);
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
        break;
      }
    }
    return false;
  }

  boolean allForeign(String expected) {
    return clusters.size() == urls.size() && !clusters.containsValue(expected);
  }

  /** Asks an endpoint for its cluster. The request has no token, and even its rejection has the header. */
  private String identify(URI url, long waitMillis) throws IOException, InterruptedException {
    Transport.Response response = send(Transport.Request.get(url + "/v1/cluster"), waitMillis);
    String id = response.header(CLUSTER_HEADER);
    if (id.isEmpty()) {
      throw new IOException("the response with status " + response.status() + " is not from a coordinator");
    }
    clusters.put(url, id);
    return id;
  }

  Transport.Response send(Transport.Request request, long waitMillis) throws IOException, InterruptedException {
    return http.send(request, waitMillis);
  }
}
