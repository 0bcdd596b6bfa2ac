package io.github.assenttx.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Makes the method's database work a branch of the transaction that the current HTTP request names in {@code Assent-Transaction}.
 * Without that header, the method does not run.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface AssentJoin {
  /** See {@link AssentTransactional#locks}. */
  String[] locks() default {};

  String[] sharedLocks() default {};
}
