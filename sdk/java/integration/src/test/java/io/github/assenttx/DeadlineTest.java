package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** A default deadline follows the timeout that the coordinator has extended for slow actions. */
class DeadlineTest {
  private static final Json VIEW = Json.object("state", "preparing", "timeout", "1m10s");
  private static final Duration ADDED = Duration.ofMinutes(1);

  private static Duration growth(Deadline deadline) {
    long before = deadline.nanos();
    deadline.follow(VIEW);
    deadline.follow(VIEW);
    return Duration.ofNanos(deadline.nanos() - before);
  }

  @Test
  void onlyADefaultDeadlineGrows() {
    TxOptions defaults = TxOptions.defaults();
    Duration explicit = Duration.ofSeconds(10);
    assertEquals(ADDED, growth(defaults.oneShotDeadline()));
    assertEquals(ADDED, growth(defaults.submissionDeadline(null)));
    assertEquals(Duration.ZERO, growth(defaults.submissionDeadline(explicit)));
    assertEquals(Duration.ZERO, growth(defaults.deadline(explicit).oneShotDeadline()));
    assertEquals(Duration.ZERO, growth(defaults.timeout(explicit).submissionDeadline(null)));
  }

  @Test
  void frameworksTimeoutLimitsTheGrowth() {
    Deadline submission = TxOptions.defaults().submissionDeadline(null);
    Duration slack = Duration.ofSeconds(5);
    assertEquals(slack, growth(submission.limitedBy(new Deadline(submission.nanos() + slack.toNanos()))));
  }

  @Test
  void responseWithoutADecisionExtendsTheDeadline() throws IOException, NoResponseException {
    AtomicInteger posts = new AtomicInteger();
    HttpServer node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext("/", exchange -> {
      try (exchange) {
        boolean decided = exchange.getRequestMethod().equals("POST") && posts.incrementAndGet() > 1;
        byte[] body = (decided ? Json.object("state", "committed") : VIEW).toString().getBytes(UTF_8);
        exchange.getResponseHeaders().set("Assent-Cluster", "test");
        exchange.sendResponseHeaders(200, body.length);
        exchange.getResponseBody().write(body);
      }
    });
    node.start();
    try {
      Deadline deadline = TxOptions.defaults().oneShotDeadline();
      long before = deadline.nanos();
      Assent.builder().endpoints("http://127.0.0.1:" + node.getAddress().getPort()).build().session(null)
          .change(NewWork.TRANSACTION, "/v1/transactions", Json.object(), deadline, Transaction::isDecided);
      assertEquals(ADDED.toNanos(), deadline.nanos() - before);
    } finally {
      node.stop(0);
    }
  }
}
