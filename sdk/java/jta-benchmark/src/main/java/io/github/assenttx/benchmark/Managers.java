package io.github.assenttx.benchmark;

import com.arjuna.ats.arjuna.common.ObjectStoreEnvironmentBean;
import com.arjuna.ats.arjuna.common.arjPropertyManager;
import com.arjuna.ats.internal.arjuna.utils.UuidProcessId;
import com.arjuna.ats.internal.jta.transaction.arjunacore.TransactionSynchronizationRegistryImple;
import com.arjuna.common.internal.util.propertyservice.BeanPopulator;
import com.mysql.cj.jdbc.MysqlXADataSource;
import com.zaxxer.hikari.HikariDataSource;
import io.agroal.api.AgroalDataSource;
import io.agroal.api.configuration.supplier.AgroalDataSourceConfigurationSupplier;
import io.agroal.narayana.NarayanaTransactionIntegration;
import jakarta.transaction.TransactionManager;
import java.sql.SQLException;
import java.util.Arrays;
import javax.sql.DataSource;
import org.postgresql.xa.PGXADataSource;

/** The usual set-up of each manager: Narayana with Agroal, and Assent with HikariCP. */
final class Managers {
  static final int POOL_SIZE = 20;

  private Managers() {}

  /** Keeps the default log, which syncs a file for each transaction. Only the listening sockets are switched off. */
  static TransactionManager narayana(String log) throws Exception {
    for (String store : Arrays.asList(null, "communicationStore", "stateStore")) {
      BeanPopulator.getNamedInstance(ObjectStoreEnvironmentBean.class, store).setObjectStoreDir(log);
    }
    arjPropertyManager.getCoreEnvironmentBean().setNodeIdentifier("benchmark");
    arjPropertyManager.getCoreEnvironmentBean().setProcessImplementationClassName(UuidProcessId.class.getName());
    arjPropertyManager.getCoordinatorEnvironmentBean().setTransactionStatusManagerEnable(false);
    return com.arjuna.ats.jta.TransactionManager.transactionManager();
  }

  static DataSource agroal(Server server, TransactionManager narayana) throws SQLException {
    Class<?> driver = server.isMySql() ? MysqlXADataSource.class : PGXADataSource.class;
    return AgroalDataSource.from(new AgroalDataSourceConfigurationSupplier().connectionPoolConfiguration(pool -> pool.maxSize(POOL_SIZE)
        .transactionIntegration(new NarayanaTransactionIntegration(narayana, new TransactionSynchronizationRegistryImple()))
        .connectionFactoryConfiguration(factory -> factory.connectionProviderClass(driver).jdbcUrl(server.jdbcUrl()))));
  }

  static DataSource hikari(Server server) {
    HikariDataSource pool = new HikariDataSource();
    pool.setJdbcUrl(server.jdbcUrl());
    pool.setMaximumPoolSize(POOL_SIZE);
    return pool;
  }
}
