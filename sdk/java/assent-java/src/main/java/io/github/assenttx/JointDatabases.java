package io.github.assenttx;

import io.github.assenttx.JtaManager.ProbeResult;
import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.SequencedMap;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;

/** The databases of a {@link JtaManager}, in the order of its configuration. */
final class JointDatabases {
  /** A mark's scope has room for the decider and four branches. */
  static final int MAX_DATABASES = 5;

  private final List<JointDatabase> configured;

  JointDatabases(Map<String, DataSource> sources, Supplier<Assent> assent) {
    configured = sources.entrySet().stream().map(named -> new JointDatabase(named.getKey(), named.getValue(), this, assent)).toList();
  }

  JointDatabase get(String service) {
    return configured.stream().filter(database -> database.service.equals(service)).findAny()
        .orElseThrow(() -> new IllegalArgumentException("the transaction manager has no database " + service));
  }

  @Nullable JointDatabase mySql() {
    return configured.stream().filter(JointDatabase::isMySql).findAny().orElse(null);
  }

  /** MySQL and MariaDB come first, because they cannot prepare. */
  List<JointDatabase> inOrderOfDeciding() {
    return configured.stream().sorted(Comparator.comparing(database -> !database.isMySql())).toList();
  }

  /** Probes all databases at once. Their kinds come first, because those determine which databases must be able to prepare. */
  void probe() {
    configured.forEach(JointDatabases::checkKind);
    probed().stream().map(database -> CompletableFuture.runAsync(database.probe::run, Background.WORKERS)).toList()
        .forEach(CompletableFuture::join);
  }

  private static void checkKind(JointDatabase database) {
    try (Connection connection = database.source.getConnection()) {
      database.dialect(connection);
    } catch (SQLFeatureNotSupportedException e) {
      throw new IllegalStateException(e.getMessage(), e);
    } catch (SQLException | RuntimeException e) { // the probe reports it, and the first connection checks the kind
      Assent.LOG.log(Level.DEBUG, () -> "cannot connect to " + database.service + ": " + e);
    }
  }

  SequencedMap<String, ProbeResult> probeResults() {
    SequencedMap<String, ProbeResult> results = new LinkedHashMap<>();
    probed().forEach(database -> results.put(database.service, database.probe.result()));
    return results;
  }

  private List<JointDatabase> probed() {
    return configured.size() > 1 ? configured : List.of();
  }

  void close() {
    configured.forEach(database -> database.probe.close());
  }
}
