package io.github.assenttx;

import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import com.fasterxml.jackson.databind.annotation.JsonDeserialize;
import com.fasterxml.jackson.databind.annotation.JsonNaming;
import com.fasterxml.jackson.databind.json.JsonMapper;
import java.io.IOException;
import org.junit.jupiter.api.Test;

/** Adds the cases that need Jackson 2's own classes. */
class Jackson2InspectionTest extends InspectionCases {
  Jackson2InspectionTest() {
    super(new Jackson2Codec(JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE)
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

  static final class Splitter extends JsonDeserializer<Split> {
    @Override
    public Split deserialize(JsonParser parser, DeserializationContext context) throws IOException {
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
