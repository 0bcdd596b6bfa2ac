package io.github.assenttx.benchmark;

import io.github.assenttx.Assent;
import io.github.assenttx.JtaManager;
import io.github.assenttx.benchmark.CpuMeter.Usage;
import io.github.assenttx.test.TestCoordinator;
import jakarta.transaction.TransactionManager;
import java.net.URI;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.springframework.context.ConfigurableApplicationContext;

/**
 * Transfers between two PostgreSQL servers through Narayana and through Assent, in alternating rounds, and then audits the balances.
 *
 * <p>The full warm-up lasts until the agents are deleting marks, so that the rounds include the clean-up. Assent is charged for its node
 * and its agents in the rounds of both managers.
 */
public final class JtaBenchmark {
  private static final int ACCOUNTS = 10_000;
  private static final List<Integer> CLIENTS = List.of(64, 16, 1);
  private static final int WARM_UP_CLIENTS = 16;
  private static final Plan FULL = new Plan(Duration.ofSeconds(150), 10, Duration.ofSeconds(2));
  private static final Plan SHORT = new Plan(Duration.ofSeconds(20), 4, Duration.ofMillis(500));

  private final ExecutorService threads = Executors.newCachedThreadPool(Thread.ofPlatform().daemon().factory());
  private final Plan plan;
  private final CpuMeter meter;
  private long committed;

  private record Plan(Duration warmUp, int rounds, Duration round) {}

  private record Round(long transfers, double rate, Usage usage) {}

  private JtaBenchmark(Plan plan, CpuMeter meter) {
    this.plan = plan;
    this.meter = meter;
  }

  public static void main(String[] arguments) throws Exception {
    if (!List.of(List.of(), List.of("--short")).contains(List.of(arguments))) {
      throw new IllegalArgumentException("usage: bench-jta.sh [--short]");
    }
    Server first = new Server("first", URI.create(System.getenv("ASSENT_TEST_DSN")));
    Server second = new Server("second", URI.create(System.getenv("ASSENT_TEST_SECOND_DSN")));
    try (TestCoordinator coordinator = TestCoordinator.start(); Connection debited = first.connect();
        Connection credited = second.connect()) {
      for (Connection server : List.of(debited, credited)) {
        Server.query(server, "CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL); "
            + "INSERT INTO account SELECT generate_series(1, " + ACCOUNTS + "), 0; ANALYZE account");
      }
      coordinator.startAgent(first.service(), first.dsn().toString());
      coordinator.startAgent(second.service(), second.dsn().toString());
      JtaBenchmark benchmark = new JtaBenchmark(arguments.length == 0 ? FULL : SHORT, new CpuMeter(List.of(debited, credited)));
      benchmark.run(coordinator, first, second);
      benchmark.audit(debited, -1);
      benchmark.audit(credited, 1);
      String marks = "SELECT count(*) FROM assent_local.decision"; // on both servers, because Spring's arguments do not fix the decider
      System.out.printf("%nThe audit has passed: both servers show %d transfers, and nothing is prepared. %d marks are left.%n",
          benchmark.committed, Server.query(debited, marks).getFirst() + Server.query(credited, marks).getFirst());
    }
    System.exit(0); // Narayana's threads would keep the process alive
  }

  private void run(TestCoordinator coordinator, Server first, Server second) throws Exception {
    TransactionManager narayana = Managers.narayana(System.getProperty("narayana.log"));
    DataSource firstXa = Managers.agroal(first, narayana);
    DataSource secondXa = Managers.agroal(second, narayana);
    Assent client = coordinator.client().build();
    try (ConfigurableApplicationContext onNarayana = SpringBank.onNarayana(narayana, firstXa, secondXa);
        ConfigurableApplicationContext onAssent = SpringBank.onAssent(coordinator.url(), first, second);
        JtaManager assent = JtaManager.builder(() -> client).database(first.service(), Managers.hikari(first))
            .database(second.service(), Managers.hikari(second)).build()) {
      assent.probe();
      compare("Plain JDBC", Transfer.withJdbc(narayana, firstXa, secondXa),
          Transfer.withJdbc(assent, assent.dataSource(first.service()), assent.dataSource(second.service())));
      compare("Spring with Hibernate", onNarayana.getBean(Transfer.class), onAssent.getBean(Transfer.class));
    }
  }

  private void compare(String title, Transfer narayana, Transfer assent) throws Exception {
    for (long i = 0; i < plan.warmUp.dividedBy(plan.round); i++) {
      measure(i % 2 == 0 ? narayana : assent, WARM_UP_CLIENTS);
    }
    System.out.printf("%n%s: %d rounds of %d ms each. Rates are medians. CPU times are microseconds for each transfer.%n%s%n", title,
        plan.rounds, plan.round.toMillis(), "clients  manager     rate  client  databases  node and agents   total");
    for (int clients : CLIENTS) {
      List<Round> theirs = new ArrayList<>();
      List<Round> ours = new ArrayList<>();
      for (int i = 0; i < 2 * plan.rounds; i++) {
        boolean isOurs = i % 4 == 1 || i % 4 == 2; // each manager goes first in every other pair
        (isOurs ? ours : theirs).add(measure(isOurs ? assent : narayana, clients));
      }
      Usage background = new Usage(0, 0, sum(theirs).assent());
      double theirTime = print(clients, "Narayana", theirs, new Usage(sum(theirs).client(), sum(theirs).databases(), 0));
      double ourTime = print(clients, "Assent", ours, sum(ours).plus(background));
      List<Double> ratios = IntStream.range(0, plan.rounds).mapToObj(i -> ours.get(i).rate / theirs.get(i).rate).sorted().toList();
      System.out.printf("%7d  Assent has %.2f of Narayana's rate (%.2f to %.2f), and %.2f of its CPU time%n", clients, median(ratios),
          ratios.getFirst(), ratios.getLast(), ourTime / theirTime);
    }
  }

  private Round measure(Transfer transfer, int clients) throws Exception {
    long began = System.nanoTime();
    Callable<Long> client = () -> {
      long count = 0;
      for (ThreadLocalRandom random = ThreadLocalRandom.current(); System.nanoTime() - began < plan.round.toNanos(); count++) {
        transfer.run(1 + random.nextInt(ACCOUNTS), 1 + random.nextInt(ACCOUNTS));
      }
      return count;
    };
    long transfers = 0;
    for (Future<Long> result : threads.invokeAll(Collections.nCopies(clients, client))) {
      transfers += result.get();
    }
    committed += transfers;
    return new Round(transfers, transfers * 1e9 / (System.nanoTime() - began), meter.next());
  }

  /** Returns the CPU time of one transfer. */
  private static double print(int clients, String manager, List<Round> rounds, Usage usage) {
    double divisor = 1000.0 * rounds.stream().mapToLong(Round::transfers).sum();
    System.out.printf("%7d  %-8s %7.0f %7.0f %10.0f %16.0f %7.0f%n", clients, manager,
        median(rounds.stream().map(Round::rate).sorted().toList()), usage.client() / divisor, usage.databases() / divisor,
        usage.assent() / divisor, usage.total() / divisor);
    return usage.total() / divisor;
  }

  private static Usage sum(List<Round> rounds) {
    return rounds.stream().map(Round::usage).reduce(Usage.NONE, Usage::plus);
  }

  private static double median(List<Double> sorted) {
    return (sorted.get(sorted.size() / 2) + sorted.get((sorted.size() - 1) / 2)) / 2;
  }

  private void audit(Connection server, int sign) throws SQLException {
    long sum = Server.query(server, "SELECT sum(balance) FROM account").getFirst();
    long prepared = Server.query(server, "SELECT count(*) FROM pg_prepared_xacts").getFirst();
    if (sum != sign * committed || prepared != 0) {
      throw new IllegalStateException("after " + committed + " transfers, a server has the sum " + sum + ", and " + prepared + " prepared");
    }
  }
}
