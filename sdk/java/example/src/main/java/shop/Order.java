package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

@Entity(name = "orders")
class Order {
  @Id
  private long id;
  private int account;
  private long price;
  private String email;

  Order() {}

  Order(long id, int account, long price, String email) {
    this.id = id;
    this.account = account;
    this.price = price;
    this.email = email;
  }
}
