package io.github.assenttx.jtashop;

import io.github.assenttx.Assent;
import io.github.assenttx.KeyOutcome;
import io.github.assenttx.ReplayedException;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.messaging.handler.annotation.Header;

/** The broker's listener of the guide "Coming from JTA". */
public class OrderListener {
  private final Checkout checkout;
  private final Assent assent;

  OrderListener(Checkout checkout, Assent assent) {
    this.checkout = checkout;
    this.assent = assent;
  }

  @RabbitListener(queues = "orders") // not @Transactional, because a duplicate fails only at the commit
  public void receive(@Header("order") long id, @Header("cents") long cents) {
    String key = "order/" + id;
    try {
      checkout.placeOnce(key, id, cents);
    } catch (ReplayedException duplicate) {
      return;
    } catch (RuntimeException e) { // a duplicate may first fail on your own unique constraint
      if (assent.outcome(key).state() != KeyOutcome.State.COMMITTED) {
        throw e;
      }
    }
  }
}
