package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.core.env.Environment;
import org.springframework.core.task.SimpleAsyncTaskExecutor;

/**
 * Checks that the coordinator is ready, the participant is registered, and the databases' probes have passed. Unless the application has
 * asked for this check, it neither fails nor stalls the application's health: every instance would otherwise be removed when the
 * coordinator is down.
 */
final class HealthCheck {
  /** Well below one second, the default timeout of a probe in Kubernetes. */
  private static final long WAIT_MILLIS = 250;

  private final Assent assent;
  private final ObjectProvider<InstanceLifecycle> instance;
  private final ObjectProvider<JtaLifecycle> jta;
  private final boolean required;
  private CompletableFuture<Boolean> probe = CompletableFuture.completedFuture(false);
  private boolean wasReady;

  record Group(@DefaultValue Set<String> include) {}

  HealthCheck(Assent assent, ObjectProvider<InstanceLifecycle> instance, ObjectProvider<JtaLifecycle> jta, Environment environment) {
    this.assent = assent;
    this.instance = instance;
    this.jta = jta;
    Map<String, Group> groups =
        Binder.get(environment).bind("management.endpoint.health.group", Bindable.mapOf(String.class, Group.class)).orElse(Map.of());
    this.required = environment.getProperty("management.health.assent.enabled", Boolean.class, false)
        || groups.values().stream().anyMatch(group -> group.include().contains("assent"));
  }

  Map<String, Boolean> run() {
    boolean ready = required ? assent.isReady() : recentReadiness().join();
    Map<String, Boolean> checks = new TreeMap<>(Map.of("coordinatorReady", ready));
    instance.ifAvailable(lifecycle -> {
      if (lifecycle.isRunning()) {
        checks.put("registered", lifecycle.isRegistered());
      }
    });
    jta.ifAvailable(lifecycle -> checks.putAll(lifecycle.health()));
    return checks;
  }

  String status(Map<String, Boolean> checks) {
    if (!checks.containsValue(false)) {
      return "UP";
    }
    return required ? "DOWN" : "UNKNOWN";
  }

  /** Runs one probe at a time, and falls back on the previous result if it is slow. */
  private synchronized CompletableFuture<Boolean> recentReadiness() {
    if (probe.isDone()) {
      wasReady = probe.join();
      probe = CompletableFuture.supplyAsync(assent::isReady, new SimpleAsyncTaskExecutor("assent-health-")).exceptionally(e -> false);
    }
    return probe.copy().completeOnTimeout(wasReady, WAIT_MILLIS, TimeUnit.MILLISECONDS);
  }
}
