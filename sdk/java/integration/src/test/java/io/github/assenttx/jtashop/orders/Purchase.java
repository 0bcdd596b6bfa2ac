package io.github.assenttx.jtashop.orders;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** A row in the database of orders. */
@Entity
public class Purchase {
  @Id
  public long id;
  public long cents;
  public String charge;

  protected Purchase() {}

  public Purchase(long id, long cents) {
    this.id = id;
    this.cents = cents;
  }
}
