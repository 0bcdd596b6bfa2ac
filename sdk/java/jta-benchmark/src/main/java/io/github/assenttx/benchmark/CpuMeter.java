package io.github.assenttx.benchmark;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** Reads the CPU time of every process that takes part. */
final class CpuMeter {
  private final List<Connection> servers;
  private final Map<Long, Long> previousNanos = new HashMap<>();

  /**
   * CPU times in nanoseconds.
   *
   * @param assent the node, the agents and the agents' database sessions. They also clean up during the other manager's rounds.
   */
  record Usage(long client, long databases, long assent) {
    static final Usage NONE = new Usage(0, 0, 0);

    Usage plus(Usage other) {
      return new Usage(client + other.client, databases + other.databases, assent + other.assent);
    }

    long total() {
      return client + databases + assent;
    }
  }

  CpuMeter(List<Connection> servers) {
    this.servers = servers;
  }

  /** Returns the usage since the previous call. */
  Usage next() throws SQLException {
    long databases = 0;
    long assent = ProcessHandle.current().children().mapToLong(this::elapsed).sum();
    for (Connection server : servers) {
      Set<Long> agents = new HashSet<>(Server.query(server,
          "SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name <> '" + Server.APPLICATION + "'"));
      ProcessHandle postmaster = ProcessHandle.of(Server.query(server, "SELECT pg_backend_pid()").getFirst())
          .flatMap(ProcessHandle::parent).orElseThrow(() -> new IllegalStateException("the servers must run on this machine"));
      databases += elapsed(postmaster);
      for (ProcessHandle process : postmaster.children().toList()) {
        if (agents.contains(process.pid())) {
          assent += elapsed(process);
        } else {
          databases += elapsed(process);
        }
      }
    }
    return new Usage(elapsed(ProcessHandle.current()), databases, assent);
  }

  private long elapsed(ProcessHandle process) {
    long before = previousNanos.getOrDefault(process.pid(), 0L);
    long now = process.info().totalCpuDuration().map(time -> time.toNanos()).orElse(before); // the process may just have ended
    previousNanos.put(process.pid(), now);
    return now - before;
  }
}
