package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

@Entity
class Account {
  @Id
  private int id;
  private long balance;

  Account() {}

  Account(int id, long balance) {
    this.id = id;
    this.balance = balance;
  }

  long balance() {
    return balance;
  }
}
