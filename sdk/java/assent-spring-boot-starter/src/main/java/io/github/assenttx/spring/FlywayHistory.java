package io.github.assenttx.spring;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.flywaydb.core.Flyway;
import org.flywaydb.core.api.configuration.Configuration;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Gives Flyway an empty history if its schemas contain only Assent's tables, as they do when the agent starts first. Flyway would otherwise
 * reject the schema as not empty, or skip the first migration with {@code baseline-on-migrate}.
 */
final class FlywayHistory implements BeanPostProcessor {
  private static final String ONLY_ASSENT = """
      SELECT coalesce(bool_and(o.name IN ('assent_outcome', 'assent_action', 'assent_watermark', 'assent_cluster')), false)
      FROM (SELECT oid, relname, relnamespace FROM pg_class WHERE relkind NOT IN ('i', 'I')
        UNION ALL SELECT oid, proname, pronamespace FROM pg_proc
        UNION ALL SELECT oid, typname, typnamespace FROM pg_type WHERE typtype IN ('d', 'e')) o (id, name, namespace)
      JOIN pg_namespace n ON n.oid = o.namespace
      WHERE (n.nspname = ? OR n.nspname = ANY (?)) AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.objid = o.id AND d.deptype = 'e')""";

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (bean instanceof Flyway flyway && flyway.getConfiguration().getDataSource() != null) {
      try (Connection connection = flyway.getConfiguration().getDataSource().getConnection()) {
        if (connection.getMetaData().getDatabaseProductName().equals("PostgreSQL")) {
          create(flyway.getConfiguration(), connection);
        }
      } catch (SQLException | DataAccessException e) { // Flyway has its own retries, and reports what is left of the problem
        System.getLogger("io.github.assenttx").log(Level.WARNING, "cannot prepare Flyway's history beside Assent's tables", e);
      }
    }
    return bean;
  }

  private static void create(Configuration settings, Connection connection) throws SQLException {
    String[] schemas = settings.getSchemas();
    String first = schemas.length > 0 ? schemas[0] : connection.getSchema();
    String home = settings.getDefaultSchema() == null ? first : settings.getDefaultSchema();
    DataSource single = new SingleConnectionDataSource(connection, true);
    JdbcTemplate jdbc = new JdbcTemplate(single);
    new TransactionTemplate(new JdbcTransactionManager(single)).executeWithoutResult(status -> {
      // Instances may start together, and each must see what the previous one has created.
      jdbc.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(hashtext('assent_flyway'))");
      if (Boolean.TRUE.equals(jdbc.queryForObject(ONLY_ASSENT, Boolean.class, home, schemas))) {
        // Only a baseline creates the table. Its row would make Flyway skip version 0 and baseline migrations.
        Flyway.configure(settings.getClassLoader()).configuration(settings).baselineVersion("0").load().baseline();
        String table = jdbc.queryForObject("SELECT format('%I.%I', ?::text, ?::text)", String.class, home, settings.getTable());
        jdbc.update("DELETE FROM " + table + " WHERE type = 'BASELINE'");
      }
    });
  }
}
