package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.reflect.Type;
import java.util.HexFormat;
import java.util.List;
import java.util.Objects;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/**
 * How a payload fits the type of a handler. A misfit cannot be decoded, or has unknown fields, which decoding drops.
 *
 * @param error why the payload cannot be decoded
 * @param fault the codec's own failure. It is thrown in place of the handler, because a duplicate call needs no payload.
 * @param unknown the tokens of the unknown fields, which are their paths in a form that suits a header
 * @param checked whether the type is an object with named fields
 * @param discarded the tokens of the fields that an open type drops on purpose, or null if they have not been found out
 */
record Fit(String handler, @Nullable Object value, @Nullable String error, @Nullable RuntimeException fault, List<String> unknown,
    boolean checked, @Nullable List<String> discarded) {
  private static final int MAX_TOKEN_CHARS = 120;
  private static final int MAX_NAMED_FIELDS = 5;
  private static final int MAX_LISTED_FIELDS = 100;
  private static final int MAX_DISCARDED_BYTES = 1024;

  /** Decodes a payload. {@code known} accepts the paths of fields that have a use outside the type. */
  static Fit of(String handler, Json payload, Type type, Payloads payloads, Predicate<String> known, boolean findDiscarded) {
    try {
      Codec.Inspection found = payloads.inspect(payload, type, findDiscarded);
      String error = found.error() == null && found.value() == null ? "it is null" : found.error();
      List<String> discarded = found.discardedFields();
      return new Fit(handler, found.value(), error == null ? null : handler + " cannot decode it: " + error, null,
          tokens(found.unknownFields(), known), found.checked(), discarded == null ? null : tokens(discarded, known));
    } catch (RuntimeException e) {
      return new Fit(handler, null, null, e, List.of(), false, null);
    }
  }

  static Fit undecodable(String error) {
    return new Fit("", null, error, null, List.of(), false, null);
  }

  private static List<String> tokens(List<String> paths, Predicate<String> known) {
    return paths.stream().filter(known.negate()).map(Fit::token).distinct().toList();
  }

  private static String token(String path) {
    StringBuilder token = new StringBuilder();
    for (byte b : path.getBytes(UTF_8)) {
      if (b > 0 && (Character.isLetterOrDigit(b) || "_.-[]*".indexOf(b) >= 0)) {
        token.append((char) b);
      } else {
        token.append('%').append(HexFormat.of().withUpperCase().toHexDigits(b));
      }
    }
    return token.substring(0, Math.min(token.length(), MAX_TOKEN_CHARS));
  }

  /** Returns the response that leaves a call to another instance. At least one of its payloads must be a misfit. */
  static Participant.Response decline(List<Fit> fits) {
    Fit undecodable = fits.stream().filter(fit -> fit.error != null).findFirst().orElse(null);
    Fit first = undecodable != null ? undecodable : fits.stream().filter(Fit::isMisfit).findFirst().orElseThrow();
    List<String> tokens = undecodable != null ? List.of()
        : fits.stream().flatMap(fit -> fit.unknown.stream()).distinct().limit(MAX_LISTED_FIELDS).toList();
    return new Participant.Response(421, Json.object("error", first.problem(), "unknown_fields", tokens).toString());
  }

  Fit withUnknown(List<String> tokens) {
    return new Fit(handler, value, error, fault, tokens, checked, discarded);
  }

  /** Returns the fit without the unknown fields that a value of {@code Assent-Ignore-Fields} lists. */
  Fit ignoring(String header) {
    if (unknown.isEmpty() || header.isEmpty()) {
      return this;
    }
    List<String> ignored = List.of(header.split(","));
    return withUnknown(unknown.stream().filter(token -> !ignored.contains(token)).toList());
  }

  /** Returns the fit by which a call is judged. */
  Fit under(OnMisfit mode) {
    return mode == OnMisfit.DROP ? withUnknown(List.of()) : this;
  }

  boolean isMisfit() {
    return error != null || !unknown.isEmpty();
  }

  /** Describes a misfit. */
  String problem() {
    if (unknown.isEmpty()) {
      return "invalid payload: " + error;
    }
    String names = unknown.stream().limit(MAX_NAMED_FIELDS).map(token -> "'" + token + "'").collect(Collectors.joining(", "));
    return "invalid payload: " + handler + " does not know " + names
        + (unknown.size() > MAX_NAMED_FIELDS ? " and " + (unknown.size() - MAX_NAMED_FIELDS) + " more" : "")
        + ": deploy a version that does, or give its type @JsonIgnoreProperties(ignoreUnknown = true)"
        + (error == null ? "" : "; also, " + error);
  }

  /** Returns the {@code Assent-Dropped-Fields} of an undoable action, or null if no complete list can be sent. */
  @Nullable String allDiscarded() {
    String list = discarded == null ? null : String.join(",", discarded);
    return list == null || list.length() > MAX_DISCARDED_BYTES ? null : list;
  }

  /** Returns the {@code Assent-Dropped-Fields} that raises a notice about unknown fields. */
  String dropped() {
    return unknown.stream().limit(MAX_NAMED_FIELDS).collect(Collectors.joining(","));
  }

  /** Returns the decoded payload, and refuses a misfit. */
  Object require() {
    if (fault != null) {
      throw fault;
    }
    if (isMisfit()) {
      throw new Refusal(problem(), false, unknown.isEmpty() ? null : "UNKNOWN_FIELD");
    }
    return Objects.requireNonNull(value);
  }
}
