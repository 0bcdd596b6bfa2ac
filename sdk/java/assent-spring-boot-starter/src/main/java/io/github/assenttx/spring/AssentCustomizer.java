package io.github.assenttx.spring;

import io.github.assenttx.Assent;

/** A bean of this type can adjust the client before it is built, for example to supply trace headers. */
@FunctionalInterface
public interface AssentCustomizer {
  void customize(Assent.Builder builder);
}
