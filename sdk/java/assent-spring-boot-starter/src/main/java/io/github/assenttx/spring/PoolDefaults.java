package io.github.assenttx.spring;

import java.sql.SQLException;
import javax.sql.DataSource;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.SmartDataSource;

/** Remembers the settings of a pool's connections, which a transaction hides once it has begun. */
final class PoolDefaults {
  private final DataSource source;
  private volatile BoundConnection.@Nullable Defaults known;

  PoolDefaults(DataSource source) {
    this.source = source;
  }

  /** Borrows a connection until that has succeeded once, so call it before the transaction takes its own. */
  BoundConnection.@Nullable Defaults read() {
    if (known == null && !(source instanceof SmartDataSource)) {
      try {
        known = BoundConnection.Defaults.of(source);
      } catch (SQLException | RuntimeException e) { // the manager reports the cause
        LogFactory.getLog(PoolDefaults.class).debug("cannot read the default settings of a connection", e);
      }
    }
    return known;
  }

  BoundConnection.@Nullable Defaults ifKnown() {
    return known;
  }
}
