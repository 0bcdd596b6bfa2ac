package shop;

import io.github.assenttx.Refusal;
import io.github.assenttx.spring.AssentAction;
import io.github.assenttx.spring.AssentOperation;
import org.springframework.stereotype.Service;

@Service
class Bank {
  private final AccountRepository accounts;

  Bank(AccountRepository accounts) {
    this.accounts = accounts;
  }

  @AssentOperation(locks = "accounts/{account}")
  public void debit(Debit d) {
    if (accounts.withdraw(d.account(), d.amount()) == 0) {
      throw Refusal.withCode("insufficient", "insufficient funds");
    }
  }

  @AssentAction(external = true)
  public void receipt(Receipt receipt) {
    System.out.println("receipt for " + receipt.to());
  }
}
