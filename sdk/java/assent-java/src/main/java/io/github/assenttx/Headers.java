package io.github.assenttx;

import org.jspecify.annotations.Nullable;

/** The headers of an incoming request, such as {@code request::getHeader}. */
@FunctionalInterface
public interface Headers {
  /** Returns a header's value, or null. Names are case-insensitive. */
  @Nullable String get(String name);
}
