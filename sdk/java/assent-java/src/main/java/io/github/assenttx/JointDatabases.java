package io.github.assenttx;

import io.github.assenttx.JointDatabase.Kind;
import io.github.assenttx.JtaManager.ProbeResult;
import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.SequencedMap;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.sql.DataSource;

/** The databases of a {@link JtaManager}, in the order of its configuration. */
final class JointDatabases {
  /** A mark's scope has room for the decider and four branches. */
  static final int MAX_DATABASES = 5;

  private final List<JointDatabase> configured;
  private volatile boolean kindsAsked;

  JointDatabases(Map<String, DataSource> sources, Supplier<Assent> assent) {
    configured = sources.entrySet().stream().map(named -> new JointDatabase(named.getKey(), named.getValue(), this, assent)).toList();
  }

  JointDatabase get(String service) {
    return configured.stream().filter(database -> database.service.equals(service)).findAny()
        .orElseThrow(() -> new IllegalArgumentException("the transaction manager has no database " + service));
  }

  /** MariaDB comes first, because it cannot prepare. MySQL follows, because one of its kind can then do without XA. */
  List<JointDatabase> inOrderOfDeciding() {
    return Stream.of(ofKind(Kind.MARIADB), ofKind(Kind.MYSQL), configured.stream()).flatMap(group -> group).distinct().toList();
  }

  private Stream<JointDatabase> ofKind(Kind kind) {
    return configured.stream().filter(database -> database.is(kind));
  }

  /** Probes all databases at once. Their kinds come first, because those determine which databases must be able to prepare. */
  void probe() {
    configured.forEach(JointDatabases::checkKind);
    kindsAsked = true;
    probed().stream().map(database -> CompletableFuture.runAsync(database.probe::run, Background.WORKERS)).toList()
        .forEach(CompletableFuture::join);
  }

  /** Makes only one attempt, so that a database that is down does not delay every transaction of the others. */
  void learnKindsOnce() {
    if (kindsAsked) {
      return;
    }
    for (JointDatabase database : configured) {
      try {
        database.kind();
      } catch (SQLException | RuntimeException e) { // that database's own transactions report it
        Assent.LOG.log(Level.DEBUG, () -> "cannot use " + database.service + ": " + e);
      }
    }
    kindsAsked = true;
  }

  private static void checkKind(JointDatabase database) {
    try {
      database.kind();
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

  /** Returns the databases that can take part in a joint commit. */
  private List<JointDatabase> probed() {
    List<JointDatabase> withAgents = configured.stream().filter(database -> !database.is(Kind.H2)).toList();
    return withAgents.size() > 1 ? withAgents : List.of();
  }

  void close() {
    for (JointDatabase database : configured) {
      database.probe.close();
      database.reserve.close();
    }
  }
}
