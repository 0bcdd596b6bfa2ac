package io.github.assenttx;

import java.util.Collections;
import java.util.Map;
import java.util.TreeMap;

/** The coordinator rejected the request, which changed nothing. */
public final class RejectedException extends AssentException {
  private static final long serialVersionUID = 1L;

  private final String reason;
  private final TreeMap<String, String> metadata;

  RejectedException(String reason, String message, Map<String, String> metadata) {
    super(reason + ": " + message + (metadata.containsKey("hint") ? " (" + metadata.get("hint") + ")" : ""), null);
    this.reason = reason;
    this.metadata = new TreeMap<>(metadata);
  }

  RejectedException(RejectedException original, String advice) {
    super(original.getMessage() + "; " + advice, null);
    this.reason = original.reason;
    this.metadata = original.metadata;
  }

  /** Returns the stable reason, such as {@code UNKNOWN_SERVICE}. */
  public String reason() {
    return reason;
  }

  public String hint() {
    return metadata.getOrDefault("hint", "");
  }

  public Map<String, String> metadata() {
    return Collections.unmodifiableMap(metadata);
  }
}
