package io.github.assenttx;

import java.util.Objects;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** Thrown by an operation to vote no, or by an action to refuse. The client sees the reason and the code. */
public class Refusal extends RuntimeException {
  private static final long serialVersionUID = 1L;
  private static final Pattern CODE = Pattern.compile("[A-Za-z0-9_.-]{1,64}");

  private final boolean retryable;
  private final @Nullable String code;

  public Refusal(String reason) {
    this(reason, false);
  }

  /** With {@code retryable}, the client runs its transaction again. */
  public Refusal(String reason, boolean retryable) {
    this(reason, retryable, null);
  }

  /** The client gets {@code code} as {@link AbortedException#code}. */
  public Refusal(String reason, boolean retryable, @Nullable String code) {
    super(Objects.requireNonNull(reason, "reason"));
    if (code != null && !CODE.matcher(code).matches()) {
      throw new IllegalArgumentException("the code of a refusal must be 1 to 64 ASCII letters, digits, _, . or -, as in \"insufficient\"");
    }
    this.retryable = retryable;
    this.code = code;
  }

  /** Returns a refusal with a stable code, such as {@code insufficient}. */
  public static Refusal withCode(String code, String reason) {
    return new Refusal(reason, false, Objects.requireNonNull(code, "code"));
  }

  public boolean isRetryable() {
    return retryable;
  }

  /** Returns the code, if there is one. The shorter name is left to subclasses, which may use it for another type. */
  public final @Nullable String refusalCode() {
    return code;
  }
}
