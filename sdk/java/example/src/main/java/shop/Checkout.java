package shop;

import static io.github.assenttx.Lock.exclusive;

import io.github.assenttx.Tx;
import io.github.assenttx.spring.AssentTransactional;
import org.springframework.stereotype.Service;

@Service
class Checkout {
  private final OrderRepository orders;

  Checkout(OrderRepository orders) {
    this.orders = orders;
  }

  @AssentTransactional(locks = "orders/#{#order.id}")
  public void place(Order order) {
    orders.save(order);
    Tx tx = Tx.current();
    tx.defer("bank", new Debit(order.account(), order.price()), exclusive("accounts/" + order.account()));
    tx.afterCommit("bank", "receipt", new Receipt(order.email()));
  }
}
