package io.github.assenttx.jtashop.ledger;

import org.springframework.data.jpa.repository.JpaRepository;

/** The repository of the ledger. */
public interface Entries extends JpaRepository<Entry, Long> {}
