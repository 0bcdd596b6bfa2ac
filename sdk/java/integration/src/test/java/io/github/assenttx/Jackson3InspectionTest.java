package io.github.assenttx;

import org.junit.jupiter.api.Test;
import tools.jackson.core.JsonParser;
import tools.jackson.databind.DeserializationContext;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.ValueDeserializer;
import tools.jackson.databind.annotation.JsonDeserialize;
import tools.jackson.databind.annotation.JsonNaming;
import tools.jackson.databind.json.JsonMapper;

/** Adds the cases that need Jackson 3's own classes. */
class Jackson3InspectionTest extends InspectionCases {
  Jackson3InspectionTest() {
    super(new Jackson3Codec(JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE)
        .enable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES).build()));
  }

  record Snake(String cardNumber) {}

  @JsonNaming(PropertyNamingStrategies.KebabCaseStrategy.class)
  record Kebab(String cardNumber) {}

  @Test
  void namingStrategiesApply() {
    checked(Snake.class, "{'card_number':'1','cardNumber':'1'}", "cardNumber");
    checked(Kebab.class, "{'card-number':'1'}");
  }

  @JsonDeserialize(builder = Built.Builder.class)
  static final class Built {
    private final Line line;

    private Built(Line line) {
      this.line = line;
    }

    public boolean isEmpty() {
      return line == null;
    }

    static final class Builder {
      private Line line;

      public Builder withLine(Line value) {
        line = value;
        return this;
      }

      public Built build() {
        return new Built(line);
      }
    }
  }

  @Test
  void builderStandsForItsProduct() {
    checked(Built.class, "{'empty':false,'x':1,'line':{'y':1}}", "x", "line.y");
  }

  @JsonDeserialize(using = Splitter.class)
  record Split(Line line, Snake card) {}

  static final class Splitter extends ValueDeserializer<Split> {
    @Override
    public Split deserialize(JsonParser parser, DeserializationContext context) {
      JsonNode tree = context.readTree(parser);
      return new Split(context.readTreeAsValue(tree, Line.class), context.readTreeAsValue(tree, Snake.class));
    }
  }

  record Outer(Split split, JsonNode tree) {}

  @Test
  void treeIsUncheckedAlsoInACustomDeserializer() {
    unchecked(JsonNode.class, "{'x':1}");
    unchecked(Split.class, "{'sku':'a','card_number':'1'}");
    checked(Outer.class, "{'split':{'sku':'a','card_number':'1'},'tree':{'y':1},'x':1}", "x");
  }
}
