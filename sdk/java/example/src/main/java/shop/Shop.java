package shop;

import io.github.assenttx.AbortedException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ConfigurableApplicationContext;

/** Places two orders against an account that can pay for only one. The shop and the bank share a process to keep the example short. */
@SpringBootApplication
public class Shop {
  public static void main(String[] arguments) {
    try (ConfigurableApplicationContext context = SpringApplication.run(Shop.class, arguments)) {
      AccountRepository accounts = context.getBean(AccountRepository.class);
      accounts.save(new Account(1, 100));
      for (long id = 1; id <= 2; id++) {
        try {
          context.getBean(Checkout.class).place(id, 1, 70, "ada@example.com");
          System.out.println("order " + id + ": committed");
        } catch (AbortedException e) {
          System.out.println("order " + id + ": " + e.reason() + ", " + e.code());
        }
      }
      long orders = context.getBean(OrderRepository.class).count();
      System.out.println("orders: " + orders + ", balance: " + accounts.findById(1).orElseThrow().balance());
    }
  }
}
