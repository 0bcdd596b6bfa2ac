package io.github.assenttx.jtarouter;

import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;

/** Leads to the database that the calling code has chosen, or else to orders. */
class Router extends AbstractRoutingDataSource {
  static final ScopedValue<String> DATABASE = ScopedValue.newInstance();

  static String key() {
    return DATABASE.orElse("orders");
  }

  @Override
  protected Object determineCurrentLookupKey() {
    return key();
  }
}
