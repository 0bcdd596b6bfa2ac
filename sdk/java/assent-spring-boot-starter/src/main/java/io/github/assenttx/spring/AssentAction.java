package io.github.assenttx.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/** Offers the method as an action, whose database work commits at once, and only once. Its parameters are those of an operation. */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface AssentAction {
  /** The action's name, in lowercase. The default is the name of the method, with {@code sendMail} written as {@code send-mail}. */
  String value() default "";

  /** See {@link AssentOperation#locks}. Only an action with an undo can have locks. */
  String[] locks() default {};

  /**
   * Set to true if the effect is outside the database, such as a payment. The method and its undo then have no local transaction, and
   * take an {@link io.github.assenttx.ExternalCall} instead of a {@code Call}. They are retried, so they must use its idempotency key.
   */
  boolean external() default false;

  /**
   * How long the coordinator waits for a call of the action or its undo, for example {@code 20s}. The default is 35 seconds for an external
   * action, and otherwise the coordinator's. See {@link io.github.assenttx.Participant.Builder#timeout}.
   */
  String timeout() default "";
}
