package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.time.Duration;
import java.time.format.DateTimeParseException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.core.ObjectReadContext;
import tools.jackson.core.StreamReadConstraints;
import tools.jackson.core.io.JsonStringEncoder;
import tools.jackson.core.json.JsonFactory;

/** The exact text of one JSON value. As a payload or a result, it bypasses the {@link Codec}. */
public final class Json {
  static final Json NULL = new Json("null");

  private static final JsonFactory FACTORY = JsonFactory.builder()
      .disable(JsonFactory.Feature.CANONICALIZE_PROPERTY_NAMES)
      .streamReadConstraints(StreamReadConstraints.builder()
          .maxNumberLength(Integer.MAX_VALUE).maxStringLength(Integer.MAX_VALUE).maxNestingDepth(20_000).build())
      .build();

  private final String text;
  private volatile @Nullable Map<String, Json> members;

  private Json(String text) {
    this.text = text;
  }

  /**
   * Wraps JSON text.
   *
   * @throws IllegalArgumentException unless the text is exactly one JSON value
   */
  public static Json parse(String text) {
    try (JsonParser parser = FACTORY.createParser(ObjectReadContext.empty(), text.toCharArray())) {
      if (parser.nextToken() != null) {
        Json value = cut(parser, text);
        if (parser.nextToken() == null) {
          return value;
        }
      }
    } catch (JacksonException e) {
      throw new IllegalArgumentException("not valid JSON", e);
    }
    throw new IllegalArgumentException("not exactly one JSON value");
  }

  static Json parse(byte[] utf8) {
    try {
      return parse(UTF_8.newDecoder().decode(ByteBuffer.wrap(utf8)).toString());
    } catch (CharacterCodingException e) {
      throw new IllegalArgumentException("not valid UTF-8", e);
    }
  }

  /** Returns the text of the value at which the parser stands, and moves past it. */
  private static Json cut(JsonParser parser, String source) {
    JsonToken token = parser.currentToken();
    if (!token.isStructStart() && token != JsonToken.VALUE_STRING) {
      return new Json(parser.getString());
    }
    int start = (int) parser.currentTokenLocation().getCharOffset();
    parser.skipChildren().finishToken();
    return new Json(source.substring(start, (int) parser.currentLocation().getCharOffset()));
  }

  /** Returns an object with the given names and values, without those that are null. */
  static Json object(@Nullable Object... pairs) {
    Map<Object, Object> members = new LinkedHashMap<>();
    for (int i = 0; i < pairs.length; i += 2) {
      if (pairs[i + 1] != null) {
        members.put(pairs[i], pairs[i + 1]);
      }
    }
    return of(members);
  }

  /** Encodes the maps, lists and scalars that the protocol's own messages consist of. */
  static Json of(Object value) {
    StringBuilder out = new StringBuilder();
    write(value, out);
    return new Json(out.toString());
  }

  private static void write(Object value, StringBuilder out) {
    if (value instanceof String string) {
      JsonStringEncoder.getInstance().quoteAsString(string, out.append('"'));
      out.append('"');
    } else if (value instanceof Duration duration) {
      out.append('"').append(duration.toMillis()).append("ms\"");
    } else if (value instanceof Map<?, ?> map) {
      String separator = "";
      out.append('{');
      for (Map.Entry<?, ?> member : map.entrySet()) {
        write(member.getKey(), out.append(separator));
        write(member.getValue(), out.append(':'));
        separator = ",";
      }
      out.append('}');
    } else if (value instanceof Collection<?> list) {
      String separator = "";
      out.append('[');
      for (Object element : list) {
        write(element, out.append(separator));
        separator = ",";
      }
      out.append(']');
    } else {
      out.append(value);
    }
  }

  /** Returns this value with the members of every object ordered by name. */
  Json sorted() {
    if (!isObject()) {
      return isArray() ? of(elements().stream().map(Json::sorted).toList()) : this;
    }
    Map<String, Json> byName = new TreeMap<>(members());
    byName.replaceAll((name, value) -> value.sorted());
    return of(byName);
  }

  boolean isObject() {
    return text.charAt(0) == '{';
  }

  boolean isArray() {
    return text.charAt(0) == '[';
  }

  boolean isNull() {
    return text.equals("null");
  }

  boolean isTrue() {
    return text.equals("true");
  }

  /** Returns the members of an object. Any other value has none. */
  Map<String, Json> members() {
    Map<String, Json> found = members;
    if (found == null) {
      found = new LinkedHashMap<>();
      try (JsonParser parser = open()) {
        while (isObject() && parser.nextToken() == JsonToken.PROPERTY_NAME) {
          String name = parser.currentName();
          parser.nextToken();
          found.put(name, cut(parser, text));
        }
      }
      members = found;
    }
    return found;
  }

  Json get(String name) {
    return members().getOrDefault(name, NULL);
  }

  /** Returns the elements of an array. Any other value has none. */
  List<Json> elements() {
    List<Json> elements = new ArrayList<>();
    try (JsonParser parser = open()) {
      while (isArray() && parser.nextToken() != JsonToken.END_ARRAY) {
        elements.add(cut(parser, text));
      }
    }
    return elements;
  }

  /** Returns the content of a string, or the text of a number. For any other value, it is empty. */
  String string() {
    try (JsonParser parser = open()) {
      return parser.currentToken() == JsonToken.VALUE_STRING || parser.currentToken().isNumeric() ? parser.getString() : "";
    }
  }

  /** Returns a duration from the coordinator, such as "1m30s" or "250ms". For any other value, it is null. */
  @Nullable Duration duration() {
    String value = string();
    try {
      return value.endsWith("ms") ? Duration.parse("PT" + value.replace("ms", "s")).dividedBy(1000) : Duration.parse("PT" + value);
    } catch (DateTimeParseException e) {
      return null;
    }
  }

  Map<String, String> strings() {
    Map<String, String> strings = new LinkedHashMap<>();
    members().forEach((name, value) -> strings.put(name, value.string()));
    return Collections.unmodifiableMap(strings);
  }

  private JsonParser open() {
    JsonParser parser = FACTORY.createParser(ObjectReadContext.empty(), text.toCharArray());
    parser.nextToken();
    return parser;
  }

  @Override
  public boolean equals(@Nullable Object other) {
    return other instanceof Json json && text.equals(json.text);
  }

  @Override
  public int hashCode() {
    return text.hashCode();
  }

  /** Returns the JSON text. */
  @Override
  public String toString() {
    return text;
  }
}
