package io.github.assenttx.spring;

import io.github.assenttx.Database;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The settings under {@code assent}. Credentials come from the environment variables that all of Assent's clients share.
 *
 * @param endpoints the URLs of the coordinator's nodes; the default is {@code ASSENT_URL}
 * @param own the service name of the agent on the application's database
 * @param poolSize the size of the connection pool, if it cannot be detected
 * @param isolation the isolation level of branches
 * @param participant the settings of the annotated operations and actions
 */
@ConfigurationProperties("assent")
public record AssentProperties(@DefaultValue List<String> endpoints, @Nullable String own, @Nullable Integer poolSize,
    @DefaultValue("READ_COMMITTED") Database.Isolation isolation, @DefaultValue Service participant) {
  /**
   * The settings under {@code assent.participant}.
   *
   * @param name the service's name
   * @param path where the routes are served, below the context path
   * @param url the URL at which the coordinator reaches that path; the default is on loopback
   * @param keyFile the file of signing keys; the default is {@code ASSENT_SERVICE_KEY_FILE}
   * @param unsigned whether to accept unsigned calls from other hosts if there is no key
   */
  public record Service(@Nullable String name, @DefaultValue("/assent") String path, @Nullable String url, @Nullable String keyFile,
      boolean unsigned) {}
}
