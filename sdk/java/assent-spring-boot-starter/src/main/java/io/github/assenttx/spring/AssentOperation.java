package io.github.assenttx.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Offers the method as a prepared operation of {@code assent.participant.name}. It takes the payload, and optionally a
 * {@link io.github.assenttx.Call}. It votes no by throwing a {@link io.github.assenttx.Refusal} or violating a constraint.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface AssentOperation {
  /** The payload's {@code op}. The default is the name of the method. */
  String value() default "";

  /** Templates such as {@code accounts/{account}}, from which the coordinator derives the exclusive locks of each payload. */
  String[] locks() default {};

  String[] sharedLocks() default {};

  /** Templates of keys that the operation only reads, and that a later operation of the transaction writes. */
  String[] updateLocks() default {};
}
