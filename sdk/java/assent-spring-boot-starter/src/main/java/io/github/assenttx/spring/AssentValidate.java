package io.github.assenttx.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Makes the method check the payload of an after-commit action before the decision. It takes only the payload, and must change nothing.
 * A {@link io.github.assenttx.Refusal} aborts the transaction.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface AssentValidate {
  /** The action's name. */
  String value();
}
