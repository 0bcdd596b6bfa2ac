package shop;

import io.github.assenttx.Tx;
import io.github.assenttx.spring.AssentTransactional;
import org.springframework.stereotype.Service;

@Service
class Checkout {
  private final OrderRepository orders;

  Checkout(OrderRepository orders) {
    this.orders = orders;
  }

  @AssentTransactional(locks = "orders/#{#id}", lockAtBegin = true)
  public void place(long id, int account, long price, String email) {
    orders.save(new Order(id, account, price, email));
    Tx tx = Tx.current();
    tx.defer("bank", new Debit("debit", account, price));
    tx.afterCommit("bank", "receipt", new Receipt(email));
  }
}
