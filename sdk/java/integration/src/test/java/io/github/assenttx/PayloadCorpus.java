package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import com.fasterxml.jackson.databind.annotation.JsonDeserialize;
import com.fasterxml.jackson.databind.annotation.JsonNaming;
import com.fasterxml.jackson.databind.annotation.JsonSerialize;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.ser.std.ToStringSerializer;
import io.github.assenttx.spring.AssentAutoConfiguration;
import java.io.PrintStream;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.Month;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Currency;
import java.util.Date;
import java.util.LinkedList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;

/**
 * Prints how a range of payloads is written and read, with each codec that an application gets. The argument is the major version of
 * Spring Boot on the class path. With the example's class path, the published POMs decide which Jackson is present.
 *
 * <p>The output must equal payloads-boot3.txt or payloads-boot4.txt, which were printed with the jars of 0.15.0. If a payload's bytes
 * changed, a retry with the same idempotency key would conflict after an upgrade. So add lines to those files, but never change one.
 */
final class PayloadCorpus {
  private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
  private static final String ESCAPES = "\"\\/\b\f\n\r\t\0\037\177 <&> é € \u2028 😀";

  private enum Color {
    DARK_RED;

    @Override
    public String toString() {
      return "dark red";
    }
  }

  record Debit(String op, int account, long amount) {}

  record Annotated(@JsonProperty("order_id") long id, @JsonInclude(JsonInclude.Include.NON_NULL) String note,
      @JsonFormat(pattern = "dd.MM.yyyy") LocalDate due) {}

  @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "kind")
  @JsonSubTypes(@JsonSubTypes.Type(value = Card.class, name = "card"))
  sealed interface Payment {}

  record Card(String number) implements Payment {}

  /** Jackson's versions order these properties differently. */
  static class Fields {
    public int zebra = 1;
    public String apple;
    public boolean mango;
  }

  /** Jackson's versions derive different names from these getters. */
  static class Getters {
    public String getURL() {
      return "u";
    }
  }

  static class Empty {}

  private PayloadCorpus() {}

  public static void main(String[] arguments) throws ClassNotFoundException {
    boolean boot3 = arguments[0].equals("3");
    Class<?> jackson = Class.forName("org.springframework.boot."
        + (boot3 ? "autoconfigure.jackson" : "jackson.autoconfigure") + ".JacksonAutoConfiguration");
    printExactText();
    print("without Spring", null, boot3);
    print("with Spring Boot's mapper", starterCodec(context -> context.register(jackson)), boot3);
    if (boot3) {
      print("with the application's mapper", starterCodec(Jackson2::registerMapper), true);
    }
  }

  private static Codec starterCodec(Consumer<AnnotationConfigApplicationContext> setup) {
    try (AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext()) {
      setup.accept(context);
      context.register(AssentAutoConfiguration.class);
      context.refresh();
      return context.getBean(Codec.class);
    }
  }

  private static void printExactText() {
    OUT.println("# exact text");
    OUT.println("string: " + Json.of(Map.of(ESCAPES, ESCAPES)));
    for (String text : List.of(" { \"b\" : [1.10, -0, 1E+400, 12345678901234567890123], \"a\" : \"\\u00e9\\/\\ud83d\" } ",
        "{\"a\":1,\"a\":2}", "{\"\\u0062\\n\":{\"z\":null,\"y\":true},\"a\":[]}", "-0.0", "1e2", "\"\"", "null", "", "1 2", "{}x", "[1,]",
        "01", "+1", ".5", "NaN", "{a:1}", "'a'", "[1]//", "\"\t\"", "\"\\x\"", "[")) {
      OUT.println("parse " + text + ": " + outcome(() -> Json.parse(text) + " sorted " + Json.parse(text).sorted()));
    }
    for (String text : List.of("[".repeat(20_000) + "]".repeat(20_000), "[".repeat(20_001) + "]".repeat(20_001), "9".repeat(100_000),
        "[\"" + "a".repeat(100_000) + "\"]", "{\"" + "a".repeat(50_000) + "\":1}")) {
      OUT.println("parse " + text.length() + " characters: " + outcome(() -> Json.parse(text).toString().equals(text)));
    }
  }

  private static void print(String title, Codec codec, boolean hasJackson2) {
    OUT.println("# " + title);
    Payloads payloads = new Payloads(codec);
    List<Object> values = new ArrayList<>(List.of(new Debit("debit", 1, Long.MAX_VALUE), new Fields(), new Getters(), new Empty(),
        new Annotated(7, null, LocalDate.of(2026, 1, 2)), new Card("4242"), Color.DARK_RED, Map.of(Color.DARK_RED, 1), ESCAPES, 'c',
        List.of(new BigDecimal("1.10"), new BigDecimal("1E+3"), new BigDecimal("1E-10"), BigInteger.TEN.pow(30)),
        List.of(0.1f, 2e23, 1e-7, -0.0, 100.0, Double.NaN), Arrays.asList(null, true), new byte[] {0, -1, -2}, Optional.of("a"),
        new Date(1_700_000_000_123L), Instant.parse("2026-01-02T03:04:05.060Z"), LocalDate.of(2026, 1, 2), Month.MARCH,
        OffsetDateTime.parse("2026-01-02T03:04:05+02:00"), Duration.ofMillis(1500), new UUID(1, 2), URI.create("a:b/c"), Locale.UK,
        Currency.getInstance("EUR")));
    if (hasJackson2) {
      values.addAll(Jackson2.values());
    }
    for (Object value : values) {
      OUT.println("write: " + outcome(() -> payloads.encode(value)));
    }
    OUT.println("sorted: " + Operation.of("bank", new Debit(ESCAPES, 1, 2)).encodeSorted(payloads));

    read(payloads, Debit.class, "{\"op\":\"a\",\"account\":1,\"amount\":9007199254740993,\"new\":1}", "{\"account\":1}",
        "{\"account\":1,\"amount\":null}", "{\"account\":1,\"amount\":1.5}", "{\"account\":\"1\",\"amount\":2}", "[]", "null");
    read(payloads, Annotated.class, "{\"order_id\":7,\"due\":\"02.01.2026\"}");
    read(payloads, Payment.class, "{\"number\":\"4242\",\"kind\":\"card\"}");
    read(payloads, Color.class, "\"DARK_RED\"", "\"dark red\"", "0");
    read(payloads, Object.class, "{\"b\":0.10,\"a\":[1e2,12345678901234567890123]}");
    read(payloads, BigDecimal.class, "1.10", "\"1.10\"");
    read(payloads, Instant.class, "\"2026-01-02T03:04:05.060Z\"", "1700000000.5");
    read(payloads, OffsetDateTime.class, "\"2026-01-02T03:04:05+02:00\"");
    read(payloads, Month.class, "3", "\"MARCH\"");
    if (hasJackson2) {
      Jackson2.readAll(payloads);
    }
  }

  private static void read(Payloads payloads, Class<?> type, String... texts) {
    for (String text : texts) {
      OUT.println("read " + type.getSimpleName() + " " + text + ": " + outcome(() -> payloads.decode(Json.parse(text), type)));
    }
  }

  private static String outcome(Supplier<Object> step) {
    try {
      return String.valueOf(step.get());
    } catch (IllegalArgumentException | IllegalStateException e) {
      return e.getClass().getSimpleName();
    }
  }

  /** The types, annotations and modules that only Jackson 2 understands. */
  private static final class Jackson2 {
    @JsonNaming(PropertyNamingStrategies.KebabCaseStrategy.class)
    record Invoice(@JsonSerialize(using = ToStringSerializer.class) long invoiceId,
        @JsonDeserialize(as = LinkedList.class) List<String> lineItems) {
      @Override
      public String toString() {
        return invoiceId + " " + lineItems.getClass().getSimpleName() + lineItems;
      }
    }

    static void registerMapper(AnnotationConfigApplicationContext context) {
      context.registerBean(ObjectMapper.class, () -> new ObjectMapper()
          .setPropertyNamingStrategy(PropertyNamingStrategies.UPPER_CAMEL_CASE)
          .registerModule(new SimpleModule().addSerializer(BigDecimal.class, ToStringSerializer.instance)));
    }

    static List<Object> values() {
      return List.of(new Invoice(7, List.of("a")), JsonNodeFactory.instance.objectNode().put("b", new BigDecimal("1.10")).putNull("a"));
    }

    static void readAll(Payloads payloads) {
      read(payloads, Invoice.class, "{\"invoice-id\":\"7\",\"line-items\":[\"a\"]}");
      read(payloads, JsonNode.class, "{\"b\":1.10,\"a\":null}");
    }
  }
}
