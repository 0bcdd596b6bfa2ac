package io.github.assenttx.integration;

import static io.github.assenttx.integration.JtaApplications.assertCause;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.assenttx.JtaManager;
import io.github.assenttx.JtaManager.Outcome;
import io.github.assenttx.jtarouter.Sales;
import java.util.List;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.JdbcTemplate;

/** Runs the guide's application with MyBatis, Druid and a router on two MySQL databases. Only {@code test.sh --mysql} runs it. */
@Timeout(300)
class JtaRouterIT {
  @Test
  void bothDatabasesCommitOrNeither() throws Exception {
    try (JtaServers servers = new JtaServers()) {
      Postgres orders = servers.add("orders-db", "ASSENT_TEST_MYSQL_DSN", Warehouses.ORDERS);
      Postgres stock = servers.add("stock-db", "ASSENT_TEST_MYSQL_DSN", Warehouses.STOCK);
      stock.query("INSERT INTO item VALUES (7, 5)");
      try (var app = Warehouses.start(orders.jdbcUrl(), stock.jdbcUrl(), "assent.endpoints=" + servers.servers.coordinator.url())) {
        JtaManager jta = app.getBean(JtaManager.class);
        Await.equal(true, () -> jta.probeResults().values().stream().allMatch(probe -> probe.problem() == null));
        Sales sales = app.getBean(Sales.class);
        sales.sell(1, 7);
        assertThrows(DuplicateKeyException.class, () -> sales.sell(1, 7));
        sales.writeOff(7);
        assertEquals(List.of("1"), orders.query("SELECT id FROM purchase"));
        assertEquals(List.of("3"), stock.query("SELECT quantity FROM item"));
        assertEquals(1, jta.count(Outcome.COMMITTED, true));
        assertEquals(List.of(), stock.query("XA RECOVER"));

        JdbcTemplate behindTheWall = new JdbcTemplate(app.getBean("stockDs", DataSource.class));
        assertCause("sql injection violation", assertThrows(DataAccessException.class, () -> behindTheWall.execute("SELECT 1; SELECT 2")));
      }
    }
  }
}
