package io.github.assenttx.jtashop;

import io.github.assenttx.TxOptions;
import io.github.assenttx.jtashop.ledger.Entries;
import io.github.assenttx.jtashop.ledger.Entry;
import io.github.assenttx.jtashop.orders.Purchase;
import io.github.assenttx.jtashop.orders.Purchases;
import io.github.assenttx.spring.LocalCommits;
import org.springframework.transaction.annotation.Transactional;

/** The business code of the guide "Coming from JTA". */
public class Checkout {
  private final Purchases purchases;
  private final Entries entries;
  private final LocalCommits commits;

  Checkout(Purchases purchases, Entries entries, LocalCommits commits) {
    this.purchases = purchases;
    this.entries = entries;
    this.commits = commits;
  }

  @Transactional
  public void place(long id, long cents) {
    purchases.save(new Purchase(id, cents)); // in orders-db
    entries.save(new Entry(id, cents));      // in ledger-db
  }

  @Transactional(rollbackFor = Exception.class)
  public void placeOnce(String key, long id, long cents) {
    place(id, cents);
    commits.add(TxOptions.defaults().idempotencyKey(key));
  }
}
