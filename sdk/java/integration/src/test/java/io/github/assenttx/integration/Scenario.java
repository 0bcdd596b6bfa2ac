package io.github.assenttx.integration;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** One of the scenarios that all SDKs share. Their file explains the fields. */
record Scenario(Map<String, String> fields, String engine) {
  static List<Scenario> select(String file, String engine) throws IOException {
    return Arrays.stream(Files.readString(Path.of("../../testdata", file)).split("\n\n"))
        .map(block -> block.lines().filter(line -> !line.startsWith("#")).map(line -> line.split(":", 2))
            .collect(Collectors.toMap(field -> field[0], field -> field[1].strip())))
        .filter(fields -> !fields.isEmpty())
        .map(fields -> new Scenario(fields, engine))
        .filter(scenario -> !scenario.fields.containsKey("only") || scenario.selects("only")).toList();
  }

  /** Returns the numbers from the first bound to the last. */
  static List<Integer> numbers(String range) {
    String[] bounds = range.split("[ -]");
    return IntStream.rangeClosed(Integer.parseInt(bounds[0]), Integer.parseInt(bounds[bounds.length - 1])).boxed().toList();
  }

  String name() {
    return fields.get("scenario");
  }

  List<String> steps() {
    return List.of(fields.get("steps").split("; "));
  }

  boolean commitsEarly() {
    return fields.get("steps").contains("COMMIT");
  }

  String outcome() {
    return Stream.of("rejected", "failed").filter(this::selects).findFirst().orElse("stored");
  }

  List<Integer> rows() {
    return outcome().equals("stored") ? words("stored").flatMap(range -> numbers(range).stream()).toList() : List.of();
  }

  private boolean selects(String field) {
    return words(field).anyMatch(Set.of("all", "java", engine, "java+" + engine)::contains);
  }

  private Stream<String> words(String field) {
    return Arrays.stream(fields.getOrDefault(field, "").split(" ")).filter(word -> !word.isEmpty());
  }
}
