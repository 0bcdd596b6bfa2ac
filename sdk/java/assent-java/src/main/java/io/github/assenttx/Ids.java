package io.github.assenttx;

import java.security.SecureRandom;
import java.time.Duration;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** Generates transaction ids, by the coordinator's clock once that has been found to differ from ours. */
final class Ids {
  private static final SecureRandom RANDOM = new SecureRandom();
  private static final Pattern FORM = Pattern.compile("[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}");

  private volatile long offsetMillis;

  /** Returns a UUIDv7 with the home shard of an idempotency key, or of {@code like}, whose record holds the age that a retry inherits. */
  String next(@Nullable String key, @Nullable String like) {
    long shard = key != null ? IdempotencyKeys.shardBits(key)
        : like == null ? ThreadLocalRandom.current().nextInt(1 << 12) : Long.parseLong(like.substring(15, 18), 16);
    return new UUID((System.currentTimeMillis() + offsetMillis) << 16 | 0x7000 | shard, RANDOM.nextLong() >>> 2 | 1L << 63).toString();
  }

  /** Adopts the coordinator's time if it has rejected an id for its time, and returns whether it has. */
  boolean learn(RejectedException rejection) {
    String time = rejection.metadata().getOrDefault("coordinator_time_ms", "");
    if (!Set.of("ID_EXPIRED", "ID_FROM_FUTURE").contains(rejection.reason()) || !time.matches("[0-9]{1,14}")) {
      return false;
    }
    offsetMillis = Long.parseLong(time) - System.currentTimeMillis();
    return true;
  }

  /** Returns the age of a valid id. */
  static Duration age(String id) {
    return Duration.ofMillis(System.currentTimeMillis() - (UUID.fromString(id).getMostSignificantBits() >>> 16));
  }

  static boolean isValid(String id) {
    return FORM.matcher(id).matches();
  }

  static String check(String id) {
    if (!isValid(id)) {
      throw new IllegalArgumentException("a transaction id must be a lowercase UUIDv7");
    }
    return id;
  }
}
