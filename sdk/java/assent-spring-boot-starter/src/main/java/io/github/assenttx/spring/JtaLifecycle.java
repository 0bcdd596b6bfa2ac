package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.JtaManager;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;

/** Checks the application and probes its databases, after its migrations and before it takes requests. */
final class JtaLifecycle implements SmartInitializingSingleton {
  private final JtaManager jta;
  private final JtaCheck check;
  private final ObjectProvider<Assent> assent;

  JtaLifecycle(JtaManager jta, JtaCheck check, ObjectProvider<Assent> assent) {
    this.jta = jta;
    this.check = check;
    this.assent = assent;
  }

  /** A probe that fails does not stop the application, which must be able to start while Assent is down. */
  @Override
  public void afterSingletonsInstantiated() {
    check.run();
    assent.ifAvailable(enabled -> jta.probe());
  }

  /** Returns whether each database's latest probe has passed. */
  Map<String, Boolean> health() {
    Map<String, Boolean> checks = new TreeMap<>();
    jta.probeResults().forEach((service, result) -> checks.put("probe." + service, result.problem() == null));
    return checks;
  }
}
