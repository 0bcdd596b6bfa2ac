package io.github.assenttx.integration;

/** Throws a checked exception without declaring it, as code in Kotlin does. */
final class Undeclared {
  private Undeclared() {}

  /** Never returns. The result lets the caller write {@code throw}. */
  @SuppressWarnings("unchecked")
  static <E extends Throwable> RuntimeException raise(Throwable failure) throws E {
    throw (E) failure;
  }
}
