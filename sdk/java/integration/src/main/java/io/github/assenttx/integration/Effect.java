package io.github.assenttx.integration;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.util.concurrent.ThreadLocalRandom;

/** A row of the conformance suites' table. Its id is assigned, so that Hibernate inserts it only when it flushes. */
@Entity
@Table(name = "conformance_effect")
public class Effect {
  @Id
  private long id = ThreadLocalRandom.current().nextLong();
  private String marker;
  private int amount;

  protected Effect() {}

  Effect(String marker, int amount) {
    this.marker = marker;
    this.amount = amount;
  }
}
