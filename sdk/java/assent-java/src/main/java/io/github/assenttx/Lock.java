package io.github.assenttx;

import java.util.List;
import java.util.Locale;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/** A lock on a key such as {@code accounts/1}, and on every key below it. */
public record Lock(String key, Mode mode) {
  /** What other transactions may do while the lock is held. */
  public enum Mode { EXCLUSIVE, SHARED, UPDATE }

  public Lock {
    Objects.requireNonNull(key, "key");
    Objects.requireNonNull(mode, "mode");
  }

  public static Lock exclusive(String key) {
    return new Lock(key, Mode.EXCLUSIVE);
  }

  public static Lock shared(String key) {
    return new Lock(key, Mode.SHARED);
  }

  /** Returns a lock for reading a key that the transaction will write later. */
  public static Lock update(String key) {
    return new Lock(key, Mode.UPDATE);
  }

  /** Encodes the locks of an operation, which belong to its service. */
  static @Nullable List<Json> encode(List<Lock> locks) {
    return locks.isEmpty() ? null : locks.stream().map(lock -> lock.toJson(null)).toList();
  }

  Json toJson(@Nullable String service) {
    return Json.object("service", service, "key", key, "mode", mode.name().toLowerCase(Locale.ROOT));
  }
}
