package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.spi.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ApiCheckTest {
  private static final String RELEASE = """
      import java.util.List;

      public final class Sdk {
        public static final class Gone {}
        public interface Codec { String encode(Object value); }
        public record Lock(String key) {}
        public record Range(int from, int to) {}
        public @interface Retry { int tries() default 10; String name() default ""; }
        public void run(List<String> keys) {}
        public List<String> ids() { return null; }
        public void close() {}
        void internal() {}
        Sdk(int internal) {}
      }
      """;
  private static final String PROPERTIES = """
      import org.springframework.boot.context.properties.ConfigurationProperties;
      import org.springframework.boot.context.properties.bind.DefaultValue;

      @ConfigurationProperties("sdk")
      public record Settings(Integer poolSize, @DefaultValue Service service) {
        public record Service(@DefaultValue("/a") String path) {}
      }
      """;

  @TempDir Path directory;

  @Test
  void acceptsAdditions() throws Exception {
    assertEquals(List.of(), incompatibilities(Map.of(
        "void internal() {}", "public void run() {} public interface Added { void call(); }",
        "encode(Object value);", "encode(Object value); default void added() {}",
        "Sdk(int internal)", "Sdk(long internal)",
        "int tries()", "boolean added() default true; int tries()",
        "record Lock(String key) {", "record Lock(String key) { public int added() { return 0; }",
        "Integer poolSize", "String added, Integer poolSize",
        "String path", "String path, boolean added")));
  }

  @Test
  void reportsBreakingChanges() throws Exception {
    assertEquals(List.of(
        "@Sdk$Retry.added: added without a default",
        "@Sdk$Retry.name default []: removed or changed",
        "@Sdk$Retry.name of type java.lang.String: removed or changed",
        "@Sdk$Retry.tries default [10]: removed or changed",
        "Sdk$Codec.added(): METHOD_ADDED_TO_INTERFACE",
        "Sdk$Gone: CLASS_REMOVED",
        "Sdk$Lock(java.lang.String): CONSTRUCTOR_REMOVED",
        "Sdk$Lock: RECORD_COMPONENTS_CHANGED",
        "Sdk.close(): METHOD_LESS_ACCESSIBLE",
        "Sdk.ids(): METHOD_RETURN_TYPE_GENERICS_CHANGED",
        "Sdk.run(java.util.List): METHOD_PARAMETER_GENERICS_CHANGED",
        "property sdk.service.path default [/a]: removed or changed"), incompatibilities(Map.of(
        "default 10; String name() default \"\";", "default 3; int added();",
        "encode(Object value);", "encode(Object value); void added();",
        "class Gone", "class Renamed",
        "Lock(String key)", "Lock(String key, int added)",
        "public void close", "void close",
        "List<String> ids", "List<Long> ids",
        "List<String> keys", "List<Long> keys",
        "\"/a\"", "\"/b\"")));
  }

  /** A record pattern names every component in order, and all of them count for equality. */
  @Test
  void reportsChangedComponentsOfARecordThatKeepsItsConstructor() throws Exception {
    assertEquals(List.of("Sdk$Lock: RECORD_COMPONENTS_CHANGED", "Sdk$Range: RECORD_COMPONENTS_CHANGED"), incompatibilities(Map.of(
        "record Lock(String key) {", "record Lock(String key, int added) { public Lock(String key) { this(key, 0); }",
        "int from, int to", "int to, int from")));
  }

  private List<String> incompatibilities(Map<String, String> edits) throws Exception {
    edits.keySet().forEach(text -> assertTrue((RELEASE + PROPERTIES).contains(text), text));
    return List.copyOf(ApiCheck.incompatibilities(List.of(jar("old", Map.of())), List.of(jar("new", edits))));
  }

  private Path jar(String name, Map<String, String> edits) throws Exception {
    Path classes = Files.createDirectory(directory.resolve(name));
    run("javac", "-proc:none", "-cp", System.getProperty("java.class.path"),
        write(classes.resolve("Sdk.java"), RELEASE, edits), write(classes.resolve("Settings.java"), PROPERTIES, edits));
    Path jar = directory.resolve(name + ".jar");
    run("jar", "--create", "--file", jar.toString(), "-C", classes.toString(), ".");
    return jar;
  }

  private static String write(Path file, String source, Map<String, String> edits) throws Exception {
    for (var edit : edits.entrySet()) {
      source = source.replace(edit.getKey(), edit.getValue());
    }
    return Files.writeString(file, source).toString();
  }

  private static void run(String tool, String... arguments) {
    assertEquals(0, ToolProvider.findFirst(tool).orElseThrow().run(System.out, System.err, arguments), tool);
  }
}
