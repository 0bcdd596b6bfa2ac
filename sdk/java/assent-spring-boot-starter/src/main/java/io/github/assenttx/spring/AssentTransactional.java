package io.github.assenttx.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs the method as a distributed transaction. Its database work is the own branch, and {@link io.github.assenttx.Tx#current} adds other
 * services. Every exception rolls back, checked or not. After a conflict, the method runs again.
 *
 * <p>If the current HTTP request names a transaction, the method joins it, like one with {@link AssentJoin}. The timeout, the labels,
 * the retries and the commit are then the caller's.
 *
 * <p>Work in {@code REQUIRES_NEW} transactions and on other threads is outside the transaction. A step in the former is refused,
 * unless it only locks or reads.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface AssentTransactional {
  /**
   * The keys that the own branch locks exclusively, such as {@code orders/#{#order.id}}. A collection or an array gives one key for each
   * element. Without any key, the branch locks the whole service.
   */
  String[] locks() default {};

  String[] sharedLocks() default {};

  /**
   * Set to true to acquire these keys in the request that begins the transaction: see {@link io.github.assenttx.TxOptions#lockAtBegin}. It
   * has no effect while the method joins its caller's transaction.
   */
  boolean lockAtBegin() default false;

  /** Labels such as {@code order=#{#order.id}}. */
  String[] labels() default {};

  /**
   * An idempotency key such as {@code order/#{#order.id}}, whose expressions must be neither null nor empty. Once a call with that key has
   * committed, others throw {@link io.github.assenttx.ReplayedException} instead of running. A method with a key cannot join its caller's
   * transaction; see {@link #requiresNew}.
   */
  String idempotencyKey() default "";

  /** The timeout of each try, such as {@code 5s}. The default is a minute. */
  String timeout() default "";

  /** When the method gives up, over all tries, such as {@code 20s}. The default is {@code assent.deadline}. */
  String deadline() default "";

  /** Set to true to begin a transaction that commits by itself, even if the current request names one. */
  boolean requiresNew() default false;

  /** Set to true to return at the decision, without waiting for the services: see {@link io.github.assenttx.TxOptions#decided}. */
  boolean decided() default false;

  /** How often the method may run. */
  int tries() default 10;

  /** Set to false if the method has no database work that belongs to the transaction. A plain transaction in it may then only read. */
  boolean own() default true;
}
