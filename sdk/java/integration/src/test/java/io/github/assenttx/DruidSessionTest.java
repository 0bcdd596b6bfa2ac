package io.github.assenttx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.fail;

import com.alibaba.druid.pool.DruidDataSource;
import java.net.URL;
import java.net.URLClassLoader;
import java.sql.Connection;
import java.sql.Driver;
import java.sql.ResultSet;
import java.sql.Statement;
import java.time.Duration;
import java.util.Map;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests how the SDK treats the session below a connection of Druid. These tests need no server. */
@Timeout(120)
class DruidSessionTest {
  private static final String PRIVATE_DATABASE = "jdbc:h2:mem:";

  @Test
  void reclaimedReserveSparesTheNextUserOfItsSession() throws Exception {
    try (DruidDataSource pool = new DruidDataSource()) {
      pool.setUrl(PRIVATE_DATABASE);
      pool.setRemoveAbandoned(true);
      DeciderReserve reserve = new JointDatabases(Map.of("shop", pool), () -> fail("no client is needed")).get("shop").reserve;
      Connection reclaimed = pool.getConnection();
      Connection session = Sql.session(reclaimed);
      reserve.replace(reclaimed);

      pool.setRemoveAbandonedTimeoutMillis(0);
      pool.removeAbandoned();
      pool.setRemoveAbandonedTimeoutMillis(Long.MAX_VALUE);

      try (Connection next = pool.getConnection()) {
        assertSame(session, Sql.session(next));
        try (Connection taken = reserve.take(Deadline.after(Duration.ofMinutes(1)))) {
          assertFalse(session.isClosed(), "the next user has lost its session");
          assertNotSame(session, Sql.session(taken));
        }
      }
    }
  }

  /** A container that provides the pool through JNDI has its own copy of Druid. */
  @Test
  void poolOfAnotherClassLoaderRollsBackTheSdksStatement() throws Exception {
    URL[] jar = {DruidDataSource.class.getProtectionDomain().getCodeSource().getLocation()};
    try (URLClassLoader container = new URLClassLoader(jar, ClassLoader.getPlatformClassLoader());
        AutoCloseable pool = (AutoCloseable) container.loadClass(DruidDataSource.class.getName()).getConstructor().newInstance()) {
      pool.getClass().getMethod("setUrl", String.class).invoke(pool, PRIVATE_DATABASE);
      pool.getClass().getMethod("setDriver", Driver.class).invoke(pool, new org.h2.Driver());
      try (Connection connection = ((DataSource) pool).getConnection(); Statement direct = Sql.session(connection).createStatement()) {
        assertSame(container, connection.getClass().getClassLoader());
        direct.execute("CREATE TABLE mark (n int)");

        connection.setAutoCommit(false);
        try (Statement statement = Sql.statement(connection)) {
          assertEquals(1, statement.executeUpdate("INSERT INTO mark VALUES (1)"));
        }
        connection.rollback();
        connection.setAutoCommit(true);

        try (ResultSet marks = direct.executeQuery("SELECT n FROM mark")) {
          assertFalse(marks.next(), "the mark has outlived the rollback");
        }
      }
    }
  }
}
