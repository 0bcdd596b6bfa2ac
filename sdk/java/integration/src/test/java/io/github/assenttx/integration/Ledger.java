package io.github.assenttx.integration;

import io.github.assenttx.Declined;
import io.github.assenttx.ExternalCall;
import io.github.assenttx.Lock;
import io.github.assenttx.Refusal;
import io.github.assenttx.Tx;
import io.github.assenttx.spring.AssentAction;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentTransactional;
import io.github.assenttx.spring.AssentUndo;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import java.util.List;
import java.util.concurrent.Callable;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** A small application with Spring Boot's defaults, JPA and Flyway. */
@EnableAutoConfiguration
@Import({Ledger.Accounts.class, Ledger.Payments.class})
class Ledger {
  @Bean
  SecurityFilterChain security(HttpSecurity http) throws Exception {
    return http.csrf(csrf -> csrf.disable()).build();
  }

  @Entity(name = "transfer")
  static class Transfer {
    @Id
    @GeneratedValue(strategy = GenerationType.IDENTITY)
    Long id;
    int source;
    int target;
  }

  record Closing(String text) {}

  record Closed(String text) {}

  record Payment(String card, long cents) {}

  /** Stands in for the client of a payment provider. */
  interface Provider {
    String charge(String card, long cents, String idempotencyKey);

    void refund(String charge, String idempotencyKey);
  }

  static class CardDeclined extends RuntimeException {}

  @RestController
  static class Accounts {
    private final JdbcTemplate jdbc;
    private final EntityManager entities;

    Accounts(JdbcTemplate jdbc, EntityManager entities) {
      this.jdbc = jdbc;
      this.entities = entities;
    }

    @PostMapping("/transfer/{source}/{target}")
    @AssentTransactional(locks = "accounts/#{#source}", tries = 100, timeout = "3m")
    public void transfer(@PathVariable int source, @PathVariable int target) {
      Tx.current().lock("shop-db", Lock.exclusive("accounts/" + target));
      add(source, -1);
      add(target, 1);
      Transfer transfer = new Transfer();
      transfer.source = source;
      transfer.target = target;
      entities.persist(transfer);
      Tx.current().afterCommit("ledger", "note", "receipt");
    }

    /** Reads and then writes, so that a missing lock would lose an update. */
    private void add(int account, long amount) {
      long balance = jdbc.queryForObject("SELECT balance FROM account WHERE id = ?", Long.class, account);
      jdbc.update("UPDATE account SET balance = ? WHERE id = ?", balance + amount, account);
    }

    @PostMapping("/visit/{account}")
    public String visit(@PathVariable int account) {
      jdbc.update("UPDATE account SET visits = visits + 1 WHERE id = ?", account);
      return "visited";
    }

    @PostMapping("/unjoined")
    public String unjoined() {
      return "done";
    }

    @PostMapping("/joining/{text}")
    @AssentTransactional(locks = "notes/#{#text}")
    public void joining(@PathVariable String text) {
      note(text);
      Tx.current().afterCommit("ledger", "note", text);
    }

    @PostMapping("/separate/{text}")
    @AssentTransactional(locks = "notes/#{#text}", requiresNew = true)
    public void separate(@PathVariable String text) {
      note(text);
    }

    @PostMapping("/once/{text}")
    @AssentTransactional(locks = "notes/once", idempotencyKey = "note/#{#text}")
    public String once(@PathVariable String text) {
      note(text);
      return Tx.current().id();
    }

    @AssentTransactional(locks = "orders", idempotencyKey = "order/#{#id}", labels = "order=#{#id}", timeout = "10m")
    public void order(String id) {
      note(id);
      Tx.current().lock("shop-db", Lock.exclusive("stock"));
      Tx.current().afterCommit("ledger", "note", id + " receipt");
    }

    @AssentTransactional(idempotencyKey = "#text")
    public void constantKey(String text) {}

    @PostMapping("/branchless")
    @AssentTransactional(own = false)
    public void branchless() {}

    @AssentAction
    public void note(String text) {
      jdbc.update("INSERT INTO note VALUES (?)", text);
    }

    @AssentOperation
    public void conflict(String reason) {
      throw new Refusal(reason, true);
    }

    @AssentTransactional(locks = "items/#{#items}", tries = 2)
    public <T> T locking(Object items, Callable<T> work) throws Exception {
      return work.call();
    }

    @AssentTransactional(locks = "items/#{#item}", deadline = "500ms")
    public void impatient(String item) {}

    @AssentTransactional(locks = "transfers")
    public void save(List<Transfer> transfers) {
      transfers.forEach(entities::persist);
      Tx.current().defer("ledger", "busy");
    }

    @AssentTransactional(locks = "reports")
    @Transactional(isolation = Isolation.SERIALIZABLE, readOnly = true)
    public String report(String sql) {
      return jdbc.queryForObject(sql, String.class);
    }

    @AssentTransactional(locks = "reports")
    @Transactional(timeoutString = "${report.timeout:1}")
    public void slowReport() {
      jdbc.execute("SELECT pg_sleep(30)");
    }

    @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
    public void closing(Closing event) {
      Tx.current().afterCommit("ledger", "note", event.text());
    }

    @TransactionalEventListener
    @AssentTransactional(locks = "notes/#{#event.text}")
    public void closed(Closed event) {
      note(event.text());
    }
  }

  static class Payments {
    private final Provider provider;

    Payments(Provider provider) {
      this.provider = provider;
    }

    @AssentAction(external = true)
    public String charge(Payment payment, ExternalCall call) {
      try {
        return provider.charge(payment.card(), payment.cents(), call.idempotencyKey());
      } catch (CardDeclined e) {
        throw Declined.withCode("card_declined", "card declined");
      }
    }

    record Refund() {}

    @AssentUndo("charge")
    public void refund(Refund refund, ExternalCall call) {
      provider.refund(call.result(String.class), call.idempotencyKey());
    }
  }
}
