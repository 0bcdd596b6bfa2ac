package io.github.assenttx;

import java.io.PrintWriter;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.util.logging.Logger;
import javax.sql.DataSource;

/** The application's view of a pool. Inside a transaction, all its connections are handles of the same one. */
record JtaDataSource(JtaManager manager, JointDatabase database) implements DataSource {
  @Override
  public Connection getConnection() throws SQLException {
    JtaTransaction transaction = manager.current();
    return transaction == null ? JtaConnection.outside(manager, database.source.getConnection())
        : JtaConnection.inside(transaction, transaction.enlist(database));
  }

  @Override
  public Connection getConnection(String user, String password) throws SQLException {
    throw new SQLFeatureNotSupportedException("the probe covers only the pool's own credentials: use another DataSource for " + user);
  }

  @Override
  public PrintWriter getLogWriter() throws SQLException {
    return database.source.getLogWriter();
  }

  @Override
  public void setLogWriter(PrintWriter out) throws SQLException {
    database.source.setLogWriter(out);
  }

  @Override
  public int getLoginTimeout() throws SQLException {
    return database.source.getLoginTimeout();
  }

  @Override
  public void setLoginTimeout(int seconds) throws SQLException {
    database.source.setLoginTimeout(seconds);
  }

  @Override
  public Logger getParentLogger() throws SQLFeatureNotSupportedException {
    return database.source.getParentLogger();
  }

  @Override
  public <T> T unwrap(Class<T> type) throws SQLException {
    return type.isInstance(this) ? type.cast(this) : database.source.unwrap(type);
  }

  @Override
  public boolean isWrapperFor(Class<?> type) throws SQLException {
    return type.isInstance(this) || database.source.isWrapperFor(type);
  }
}
