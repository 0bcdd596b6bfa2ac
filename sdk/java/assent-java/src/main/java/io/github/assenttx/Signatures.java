package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Instant;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** Verifies the coordinator's signatures, which follow Standard Webhooks. */
final class Signatures {
  /** The headers of an action that {@code Assent-Signature} covers, in the order in which they are signed. */
  static final List<String> ACTION_HEADERS = Stream.of("action", "attempt", "branch", "cluster", "forgotten-below", "identity", "service",
      "shard", "shards", "term", "token", "transaction", "when").map(name -> "assent-" + name).toList();

  private static final long MAX_SKEW_SECONDS = 3600;
  private static final int MIN_KEY_BYTES = 24;

  private final Supplier<List<SecretKeySpec>> keys;

  Signatures(Supplier<List<SecretKeySpec>> keys) {
    this.keys = keys;
  }

  static List<SecretKeySpec> parseKeys(String text) {
    List<SecretKeySpec> keys = text.lines().map(String::strip).filter(line -> !line.isEmpty() && !line.startsWith("#")).map(line -> {
      byte[] key = line.matches("whsec_[A-Za-z0-9+/]+=*") ? Base64.getDecoder().decode(line.substring("whsec_".length())) : new byte[0];
      if (key.length < MIN_KEY_BYTES) {
        throw new IllegalArgumentException("a signing key must be a line that `assent service key` prints, which begins with whsec_");
      }
      return new SecretKeySpec(key, "HmacSHA256");
    }).toList();
    if (keys.isEmpty()) {
      throw new IllegalArgumentException("there is no signing key");
    }
    return keys;
  }

  /** Returns whether the body is signed. The caller must still check that {@code Webhook-Id} names the work. */
  boolean coversBody(Headers headers, byte[] body) {
    return matches(headers, "Webhook-Signature", "", body);
  }

  boolean coversActionHeaders(Headers headers) {
    String values = ACTION_HEADERS.stream().map(name -> value(headers, name) + "\n").collect(Collectors.joining());
    return matches(headers, "Assent-Signature", "headers:", values.getBytes(UTF_8));
  }

  static boolean isRecent(Headers headers) {
    String time = value(headers, "Webhook-Timestamp");
    return time.matches("[0-9]{1,18}") && Math.abs(Instant.now().getEpochSecond() - Long.parseLong(time)) <= MAX_SKEW_SECONDS;
  }

  static String value(Headers headers, String name) {
    return Objects.requireNonNullElse(headers.get(name), "");
  }

  private boolean matches(Headers headers, String header, String prefix, byte[] content) {
    String time = value(headers, "Webhook-Timestamp");
    if (time.contains(".")) {
      return false;
    }
    try {
      for (SecretKeySpec key : keys.get()) {
        Mac mac = Mac.getInstance(key.getAlgorithm());
        mac.init(key);
        mac.update((prefix + value(headers, "Webhook-Id") + "." + time + ".").getBytes(UTF_8));
        byte[] expected = ("v1," + Base64.getEncoder().encodeToString(mac.doFinal(content))).getBytes(UTF_8);
        if (Stream.of(value(headers, header).split(" ")).anyMatch(given -> MessageDigest.isEqual(expected, given.getBytes(UTF_8)))) {
          return true;
        }
      }
      return false;
    } catch (GeneralSecurityException e) {
      throw new IllegalStateException(e);
    }
  }
}
