package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Keeps the guide's code the same as the code that runs. */
class GuideTest {
  @ParameterizedTest
  @ValueSource(strings = {"java.md", "from-seata.md", "from-jta.md"})
  void everyListingIsPartOfTheExampleOrOfATest(String guide) throws IOException {
    StringBuilder tested = new StringBuilder();
    for (String directory : List.of("../example/src", "src/test")) {
      try (Stream<Path> files = Files.walk(Path.of(directory))) {
        for (Path file : files.filter(Files::isRegularFile).toList()) {
          tested.append(Files.readString(file));
        }
      }
    }
    String code = (tested + Files.readString(Path.of("../example/pom.xml"))).replaceAll("\\s", "");
    List<String> listings = Pattern.compile("(?s)```(?:java|xml|properties)\n(.*?)```")
        .matcher(Files.readString(Path.of("../../../docs/guides", guide))).results().map(found -> found.group(1)).toList();
    assertFalse(listings.isEmpty());
    listings.forEach(listing -> assertTrue(code.contains(listing.replaceAll("\\s", "")), listing));
  }
}
