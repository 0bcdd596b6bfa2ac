package io.github.assenttx;

/** What the coordinator wants done with a payload that cannot be decoded, or that has unknown fields. */
enum OnMisfit {
  /** Do nothing, so that another instance can take the call. */
  DECLINE,
  /** Refuse the work, unless an earlier attempt has a record. */
  REFUSE,
  /** Drop the unknown fields. */
  DROP;

  static OnMisfit of(Headers headers) {
    return switch (Signatures.value(headers, "Assent-On-Misfit")) {
      case "decline" -> DECLINE;
      case "refuse" -> REFUSE;
      default -> DROP;
    };
  }
}
