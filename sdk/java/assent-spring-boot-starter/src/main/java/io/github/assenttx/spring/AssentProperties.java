package io.github.assenttx.spring;

import io.github.assenttx.Database;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The settings under {@code assent}. Credentials come from the environment variables that all of Assent's clients share.
 *
 * @param enabled Whether to use Assent. If not, there is no client or participant, and transactional methods fail when they are called.
 * @param endpoints URLs of the coordinator's nodes. The default is ASSENT_URL.
 * @param own Service name of the agent on the application's database, for own branches.
 * @param poolSize Size of the connection pool, if it cannot be detected.
 * @param isolation Isolation level of branches. On PostgreSQL, the default is the session's. MySQL needs one unless its default is
 *     READ COMMITTED.
 * @param deadline When an annotated method or a local commit gives up. By default, each try gets its timeout plus 10 seconds.
 * @param unjoinedRequests What to do if a request names a transaction, and succeeds without joining it. A plain transaction
 *     that has written is rolled back either way.
 * @param participant Settings of the annotated operations and actions.
 * @param decidedBy Service name of the agent on the application's database, for local commits.
 * @param failFast Whether local commits fail at once during an outage, instead of holding their connections.
 * @param returnEarly Whether local commits return right after their COMMIT, and request the check in the background.
 * @param trackSavepoints Whether to ask the database which operations have survived savepoints in plain SQL.
 * @param lateConstraints Whether PostgreSQL checks a local commit's deferred constraints only at its COMMIT.
 * @param reserveFirstLimit How many calls of ReserveFirstTemplate may have submitted and lack a connection.
 * @param databases Service name of each DataSource bean's agent, so that a plain transaction can span these databases. A hyphen leaves a
 *     DataSource outside transactions.
 */
@ConfigurationProperties(value = "assent", ignoreUnknownFields = false)
public record AssentProperties(@DefaultValue("true") boolean enabled, @DefaultValue List<String> endpoints, @Nullable String own,
    @Nullable Integer poolSize, Database.@Nullable Isolation isolation, @Nullable Duration deadline,
    @DefaultValue("WARN") Unjoined unjoinedRequests, @DefaultValue Service participant, @Nullable String decidedBy,
    boolean failFast, boolean returnEarly, @DefaultValue("true") boolean trackSavepoints, boolean lateConstraints,
    @DefaultValue("128") int reserveFirstLimit, @DefaultValue Map<String, String> databases) {
  /** The treatment of a request that does not join its caller's transaction. */
  public enum Unjoined {
    /** Log a warning. */
    WARN,
    /** Fail the request, and abort the caller's transaction. */
    REJECT
  }

  /**
   * The settings under {@code assent.participant}.
   *
   * @param name Name of the service.
   * @param path Where the routes are served, below the context path.
   * @param listen HOST:PORT of a separate server for the routes. By default, the application's web server has them.
   * @param url URL at which the coordinator reaches the routes. The default is on loopback, or the address of the separate server.
   * @param keyFile File of signing keys. The default is ASSENT_SERVICE_KEY_FILE.
   * @param unsigned Whether to accept unsigned calls from other hosts if there is no key.
   * @param zone Zone in which this instance runs. The default is ASSENT_ZONE.
   */
  public record Service(@Nullable String name, @DefaultValue("/assent") String path, @Nullable String listen, @Nullable String url,
      @Nullable String keyFile, boolean unsigned, @Nullable String zone) {}
}
