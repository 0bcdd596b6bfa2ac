package io.github.assenttx.spring;

import io.github.assenttx.JtaManager;
import io.micrometer.core.instrument.FunctionCounter;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.util.Locale;
import java.util.Objects;
import java.util.function.Predicate;

/** Exports the transaction manager's outcomes and probes. */
final class JtaMetrics implements MeterBinder {
  private final JtaManager jta;

  JtaMetrics(JtaManager jta) {
    this.jta = jta;
  }

  @Override
  public void bindTo(MeterRegistry registry) {
    for (JtaManager.Outcome outcome : JtaManager.Outcome.values()) {
      for (boolean joint : new boolean[] {false, true}) {
        FunctionCounter.builder("assent.jta.transactions", jta, manager -> manager.count(outcome, joint))
            .description("Transactions that have ended, and whether they began to commit several databases")
            .tags("outcome", outcome.name().toLowerCase(Locale.ROOT), "joint", String.valueOf(joint)).register(registry);
      }
    }
    FunctionCounter.builder("assent.jta.branches.left", jta, JtaManager::branchesLeftToAgents)
        .description("Prepared branches that this application could not end, and has left to their agents").register(registry);
    for (String service : jta.probeResults().keySet()) {
      probe("assent.jta.probe.passed", service, result -> result.problem() == null)
          .description("1 if the database's latest probe has passed").register(registry);
      probe("assent.jta.commits.allowed", service, JtaManager.ProbeResult::allowsCommits)
          .description("1 if the database can commit together with others").register(registry);
    }
  }

  private Gauge.Builder<JtaManager> probe(String name, String service, Predicate<JtaManager.ProbeResult> test) {
    return Gauge.builder(name, jta, manager -> test.test(Objects.requireNonNull(manager.probeResults().get(service))) ? 1 : 0)
        .tag("service", service);
  }
}
