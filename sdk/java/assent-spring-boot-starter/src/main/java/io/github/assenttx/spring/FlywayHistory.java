package io.github.assenttx.spring;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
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
  private static final String ONLY_ASSENT_MYSQL = """
      SELECT coalesce(min(o.name REGEXP '^assent_(outcome|action|watermark|cluster|v1_.+)$'), false)
      FROM (SELECT table_schema AS namespace, table_name AS name FROM information_schema.tables
        UNION ALL SELECT routine_schema, routine_name FROM information_schema.routines) o
      WHERE o.namespace = ? OR find_in_set(o.namespace, ?)""";

  /** The bean's init method may be {@code migrate}. */
  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    return postProcessAfterInitialization(bean, name);
  }

  /** The product of a FactoryBean is seen only here. */
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (bean instanceof Flyway flyway && flyway.getConfiguration().getDataSource() != null) {
      try (Connection connection = flyway.getConfiguration().getDataSource().getConnection()) {
        String product = connection.getMetaData().getDatabaseProductName();
        if (product.equals("PostgreSQL")) {
          createOnPostgres(flyway.getConfiguration(), connection);
        } else if (product.equals("MySQL") || product.equals("MariaDB")) {
          createOnMySql(flyway.getConfiguration(), connection);
        }
      } catch (SQLException | DataAccessException e) { // Flyway has its own retries, and reports what is left of the problem
        System.getLogger("io.github.assenttx").log(Level.WARNING, "cannot prepare Flyway's history beside Assent's tables", e);
      }
    }
    return bean;
  }

  private static void createOnPostgres(Configuration settings, Connection connection) throws SQLException {
    String home = home(settings, connection.getSchema());
    DataSource single = new SingleConnectionDataSource(connection, true);
    JdbcTemplate jdbc = belowPool(connection);
    new TransactionTemplate(new JdbcTransactionManager(single)).executeWithoutResult(status -> {
      // Instances may start together, and each must see what the previous one has created.
      jdbc.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(hashtext('assent_flyway'))");
      if (Boolean.TRUE.equals(jdbc.queryForObject(ONLY_ASSENT, Boolean.class, home, settings.getSchemas()))) {
        String table = jdbc.queryForObject("SELECT format('%I.%I', ?::text, ?::text)", String.class, home, settings.getTable());
        createEmpty(settings, jdbc, Objects.requireNonNull(table));
      }
    });
  }

  private static void createOnMySql(Configuration settings, Connection connection) throws SQLException {
    String home = home(settings, connection.getCatalog());
    connection.setAutoCommit(true);
    JdbcTemplate jdbc = belowPool(connection);
    jdbc.execute("DO GET_LOCK('assent_flyway', 86400)"); // MariaDB has no unlimited wait
    try {
      if (Boolean.TRUE.equals(jdbc.queryForObject(ONLY_ASSENT_MYSQL, Boolean.class, home, String.join(",", settings.getSchemas())))) {
        createEmpty(settings, jdbc, "`" + home.replace("`", "``") + "`.`" + settings.getTable().replace("`", "``") + "`");
      }
    } finally {
      jdbc.execute("DO RELEASE_LOCK('assent_flyway')");
    }
  }

  private static JdbcTemplate belowPool(Connection connection) {
    return new JdbcTemplate(new SingleConnectionDataSource(BelowPool.session(connection), true));
  }

  /** Returns the schema of the history. */
  private static String home(Configuration settings, String current) {
    String first = settings.getSchemas().length > 0 ? settings.getSchemas()[0] : current;
    return settings.getDefaultSchema() == null ? first : settings.getDefaultSchema();
  }

  /** Only a baseline creates the table. Its row would make Flyway skip version 0 and baseline migrations. */
  private static void createEmpty(Configuration settings, JdbcTemplate jdbc, String table) {
    Flyway.configure(settings.getClassLoader()).configuration(settings).baselineVersion("0").load().baseline();
    jdbc.update("DELETE FROM " + table + " WHERE type = 'BASELINE'");
  }
}
