package io.github.assenttx.jtashop.ledger;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** A row in the ledger. */
@Entity
public class Entry {
  @Id
  public long id;
  public long cents;

  protected Entry() {}

  public Entry(long id, long cents) {
    this.id = id;
    this.cents = cents;
  }
}
