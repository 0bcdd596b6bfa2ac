package io.github.assenttx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonAlias;
import com.fasterxml.jackson.annotation.JsonAnySetter;
import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.annotation.JsonUnwrapped;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** Which fields each version of Jackson must report as unknown, and which it must not. */
abstract class InspectionCases {
  private final Codec codec;

  InspectionCases(Codec codec) {
    this.codec = codec;
  }

  Codec.Inspection inspect(Class<?> type, String json) {
    Codec.Inspection found = codec.inspect(json.replace('\'', '"'), type, true);
    Codec.Inspection quick = codec.inspect(json.replace('\'', '"'), type, false);
    assertEquals(quick, new Codec.Inspection(quick.value(), found.error(), found.unknownFields(), found.checked(), null));
    return found;
  }

  void checked(Class<?> type, String json, String... unknown) {
    assertTrue(decodes(type, json, unknown).checked(), type + " is not checked");
  }

  void unchecked(Class<?> type, String json, String... unknown) {
    assertFalse(decodes(type, json, unknown).checked(), type + " is checked");
  }

  private Codec.Inspection decodes(Class<?> type, String json, String... unknown) {
    Codec.Inspection found = inspect(type, json);
    assertNull(found.error());
    assertEquals(Set.of(unknown), Set.copyOf(found.unknownFields()), json);
    return found;
  }

  record Line(String sku) {}

  static class Bean {
    public int count;
    public Line line;
  }

  static class Derived extends Bean {
    public String note;
  }

  record Box<T>(T content) {}

  record Order(Line first, Line[] others, Map<Integer, List<Line>> shelves, Box<Line> box, Order next) {}

  @Test
  void fieldsAreFoundAtAnyDepth() {
    checked(Derived.class, "{'x':1,'count':1,'note':'n','y':null,'line':{'sku':'a','z':{'deep':1}}}", "x", "line.z");
    checked(Order.class, "{'first':{'x':1,'sku':'a'},'others':[{'sku':'a'},{'sku':'b','x':[1]}],'shelves':{'1':[{'x':1}],'2':[{'y':{}}]},"
        + "'box':{'content':{'x':1}},'next':{'next':{'x':1,'y':null}}}",
        "first.x", "others[].x", "shelves.*[].x", "shelves.*[].y", "box.content.x", "next.next.x");
    unchecked(Line[].class, "[]");
    checked(Line[].class, "[{'sku':'a','x':1}]", "[].x");
  }

  record Renamed(@JsonProperty("total_cents") @JsonAlias("total") long cents, @JsonIgnore String cache,
      @JsonProperty(access = JsonProperty.Access.READ_ONLY) String id) {}

  @JsonIgnoreProperties("legacy")
  record Computed(long cents) {
    public boolean isFree() {
      return cents == 0;
    }
  }

  @Test
  void namesThatTheTypeStatesOrWritesAreKnown() {
    checked(Renamed.class, "{'total':1,'cache':'c','id':'i'}");
    checked(Renamed.class, "{'total_cents':1,'x':1}", "x");
    checked(Computed.class, codec.encode(new Computed(0)));
    checked(Computed.class, "{'cents':1,'free':false,'legacy':1,'x':1}", "x");
  }

  @JsonIgnoreProperties(ignoreUnknown = true)
  record Lenient(Line line) {}

  record Partly(@JsonIgnoreProperties(ignoreUnknown = true) Line loose, Line strict, Object any) {}

  static class Collecting {
    final Map<String, Object> rest = new HashMap<>();

    @JsonAnySetter
    void put(String name, Object value) {
      rest.put(name, value);
    }
  }

  record Delegating(Map<String, Object> all) {
    @JsonCreator(mode = JsonCreator.Mode.DELEGATING)
    Delegating {}
  }

  @Test
  void typeThatStatesItsPolicyIsOpenAtThatLevel() {
    checked(Lenient.class, "{'x':1,'line':{'y':1}}", "line.y");
    checked(Partly.class, "{'loose':{'x':1},'strict':{'x':1},'any':{'x':1}}", "strict.x");
    for (Class<?> type : List.of(Map.class, Object.class, Delegating.class)) {
      unchecked(type, "{'x':{'y':1}}");
    }
    checked(Collecting.class, "{'x':{'y':1}}");
    assertEquals(Map.of("x", 1), ((Collecting) inspect(Collecting.class, "{'x':1}").value()).rest);
    unchecked(String.class, "'text'");
  }

  static class Flat {
    public int count;
    @JsonUnwrapped(prefix = "a_")
    public Bean a;
    @JsonUnwrapped
    public Line b;
    @JsonUnwrapped
    public Computed c;
    @JsonUnwrapped
    public Renamed d;
  }

  static class FlatCollecting {
    @JsonUnwrapped
    public Collecting rest;
  }

  @Test
  void unwrappedPropertiesAreKnown() {
    String known = "'count':1,'a_count':2,'sku':'s','cents':0,'free':true,'total':1";
    boolean isChecked = decodes(Flat.class, "{" + known + "}").checked(); // only in newer versions of Jackson 3
    assertEquals(isChecked ? List.of("x") : List.of(), inspect(Flat.class, "{" + known + ",'x':1}").unknownFields());
    unchecked(FlatCollecting.class, "{'x':1}");
  }

  @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "kind", visible = true)
  @JsonSubTypes({@JsonSubTypes.Type(value = Card.class, name = "card"), @JsonSubTypes.Type(value = Voucher.class, name = "voucher")})
  sealed interface Method {}

  record Card(String number, Map<String, Line> extras) implements Method {}

  @JsonIgnoreProperties(ignoreUnknown = true)
  record Voucher(String code) implements Method {}

  @JsonTypeInfo(use = JsonTypeInfo.Id.DEDUCTION)
  @JsonSubTypes({@JsonSubTypes.Type(Circle.class), @JsonSubTypes.Type(Square.class)})
  sealed interface Shape {}

  record Circle(int radius) implements Shape {}

  record Square(int side) implements Shape {}

  record Mixed(List<Method> methods, Shape shape, String type,
      @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, include = JsonTypeInfo.As.EXTERNAL_PROPERTY, property = "type")
      @JsonSubTypes(@JsonSubTypes.Type(value = Line.class, name = "line")) Object detail) {}

  @Test
  void polymorphicTypeIsJudgedByItsSubtype() {
    checked(Method.class, "{'kind':'card','number':'1'}");
    checked(Method.class, "{'kind':'voucher','x':1}");
    checked(Method.class, "{'x':1,'extras':{'key':{'y':1}},'kind':'card','code':'c'}", "x", "extras.*.y", "code");
    checked(Shape.class, "{'x':1,'side':1}", "x");
    checked(Mixed.class, "{'methods':[{'x':1,'kind':'card'},{'y':1,'kind':'voucher'}],'shape':{'radius':1,'x':1},"
        + "'detail':{'sku':'a','x':1},'type':'line'}", "methods[].x", "shape.x", "x"); // Jackson's path omits "detail"
  }

  record Parcel(Map<String, List<Lenient>> boxes, @JsonIgnoreProperties(ignoreUnknown = true) List<Line> lines, Collecting rest) {}

  private void discards(Class<?> type, String json, String... discarded) {
    assertEquals(Set.of(discarded), Set.copyOf(inspect(type, json).discardedFields()), json);
  }

  @Test
  void discardedFieldsAreFoundAtAnyDepth() {
    discards(Lenient.class, "{'x':{'deep':1},'y':null,'line':{'unknown':1}}", "x");
    discards(Partly.class, "{'loose':{'x':1},'strict':{'x':1},'any':{'x':1}}", "loose.x");
    discards(Parcel.class, "{'boxes':{'a':[{'x':1}],'b':[{},{'y':1}]},'lines':[{'x':1}],'rest':{'x':1}}",
        "boxes.*[].x", "boxes.*[].y", "lines[].x");
    discards(Method.class, "{'x':1,'kind':'voucher','y':1}", "x", "y");
    discards(Collecting.class, "{'x':1}");
    assertNull(inspect(Parcel.class, "{'boxes':1,'lines':[{'x':1}]}").discardedFields());
  }

  record Counted(String name) {
    static final AtomicInteger DECODINGS = new AtomicInteger();

    Counted {
      DECODINGS.incrementAndGet();
    }
  }

  @Test
  void payloadThatFitsIsDecodedOnce() {
    checked(Counted.class, "{'name':'first'}");
    Counted.DECODINGS.set(0);
    assertEquals(List.of(), codec.inspect("{\"name\":\"second\"}", Counted.class, true).discardedFields());
    assertEquals(1, Counted.DECODINGS.get());
  }

  record Priced(long cents, Map<String, Computed> parts) {}

  record Checked(String card) {
    Checked {
      Objects.requireNonNull(card, "the card is required");
    }
  }

  @Test
  void errorNamesTheFieldButNoValue() {
    assertEquals("'parts.*.cents' is missing, or not a valid long",
        inspect(Priced.class, "{'cents':1,'parts':{'k':{'cents':'v'}}}").error());
    assertEquals("it is not a valid Checked (the card is required)", inspect(Checked.class, "{}").error());
  }

  @Test
  void unknownFieldsAreFoundAlthoughAPrimitiveIsMissing() {
    Codec.Inspection found = inspect(Priced.class, "{'amount':1,'parts':{'k':{'x':1}}}");
    assertNotNull(found.error());
    assertNull(found.value());
    assertEquals(Set.of("amount", "parts.*.x"), Set.copyOf(found.unknownFields()));
  }
}
