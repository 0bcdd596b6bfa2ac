package io.github.assenttx.benchmark;

import io.github.assenttx.benchmark.CpuMeter.Usage;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;

/** Measures Narayana and one form of Assent in alternating rounds. Assent is charged for its node and agents in the rounds of both. */
final class Comparison {
  static final int ACCOUNTS = 10_000;
  private static final int WARM_UP_CLIENTS = 16;

  private final ExecutorService threads = Executors.newCachedThreadPool(Thread.ofPlatform().daemon().factory());
  private final Duration round;
  private final CpuMeter meter;
  private long committed;

  /** With {@code hot}, every transfer credits the same account. */
  record Load(int clients, boolean hot, int rounds) {}

  /** The rate is the median of the rounds. The CPU time is that of all processes, for each transfer. */
  record Side(double rate, double cpuMillis) {}

  record Result(String form, int clients, boolean hot, Side assent, Side narayana) {}

  private record Round(long transfers, double rate, Usage usage) {}

  Comparison(Duration round, CpuMeter meter) {
    this.round = round;
    this.meter = meter;
  }

  long committed() {
    return committed;
  }

  void warmUp(Transfer narayana, Transfer assent, int rounds) throws Exception {
    for (int i = 0; i < rounds; i++) {
      measure(i % 2 == 0 ? assent : narayana, new Load(WARM_UP_CLIENTS, false, rounds));
    }
  }

  Result compare(String form, Transfer narayana, Transfer assent, Load load) throws Exception {
    List<Round> theirs = new ArrayList<>();
    List<Round> ours = new ArrayList<>();
    for (int i = 0; i < 2 * load.rounds; i++) {
      boolean isOurs = i % 4 == 1 || i % 4 == 2; // each side goes first in every other pair
      (isOurs ? ours : theirs).add(measure(isOurs ? assent : narayana, load));
    }
    long background = usage(theirs).assent();
    return new Result(form, load.clients, load.hot, side(ours, usage(ours).total() + background),
        side(theirs, usage(theirs).total() - background));
  }

  private Round measure(Transfer transfer, Load load) throws Exception {
    long began = System.nanoTime();
    Callable<Long> client = () -> {
      long count = 0;
      for (ThreadLocalRandom random = ThreadLocalRandom.current(); count == 0 || System.nanoTime() - began < round.toNanos(); count++) {
        transfer.run(1 + random.nextInt(ACCOUNTS), load.hot ? 1 : 1 + random.nextInt(ACCOUNTS));
      }
      return count;
    };
    long transfers = 0;
    for (Future<Long> result : threads.invokeAll(Collections.nCopies(load.clients, client))) {
      transfers += result.get();
    }
    committed += transfers;
    return new Round(transfers, transfers * 1e9 / (System.nanoTime() - began), meter.next());
  }

  private static Usage usage(List<Round> rounds) {
    return rounds.stream().map(Round::usage).reduce(Usage.NONE, Usage::plus);
  }

  private static Side side(List<Round> rounds, long cpuNanos) {
    List<Double> rates = rounds.stream().map(Round::rate).sorted().toList();
    double median = (rates.get(rates.size() / 2) + rates.get((rates.size() - 1) / 2)) / 2;
    return new Side(median, cpuNanos / 1e6 / rounds.stream().mapToLong(Round::transfers).sum());
  }
}
