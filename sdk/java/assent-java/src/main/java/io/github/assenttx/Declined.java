package io.github.assenttx;

import java.util.Objects;
import org.jspecify.annotations.Nullable;

/**
 * Thrown by an external action if its provider has stored a refusal under the call's idempotency key, and repeats it for every retry, as
 * with a declined card. It proves that no earlier attempt has taken effect either. Anywhere else, it is a plain {@link Refusal}.
 */
public class Declined extends Refusal {
  private static final long serialVersionUID = 1L;

  public Declined(String reason) {
    this(reason, null);
  }

  /** The client gets {@code code} as {@link AbortedException#code}. */
  public Declined(String reason, @Nullable String code) {
    super(reason, false, code);
  }

  /** Returns a decline with a stable code, such as {@code card_declined}. */
  public static Declined withCode(String code, String reason) {
    return new Declined(reason, Objects.requireNonNull(code, "code"));
  }
}
