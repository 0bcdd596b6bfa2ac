package io.github.assenttx.jtashop.orders;

import org.springframework.data.jpa.repository.JpaRepository;

/** The repository of the database of orders. */
public interface Purchases extends JpaRepository<Purchase, Long> {}
