package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentProperties;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.LazyInitializationBeanFactoryPostProcessor;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.PropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.core.env.SystemEnvironmentPropertySource;

/** Tests which names under {@code assent} stop an application. */
class PropertiesTest {
  private static PropertySource<?> file(Map<String, Object> values) {
    return new MapPropertySource("file " + values.keySet(), values);
  }

  private static PropertySource<?> variables(Map<String, Object> values) {
    return new SystemEnvironmentPropertySource(StandardEnvironment.SYSTEM_ENVIRONMENT_PROPERTY_SOURCE_NAME, values);
  }

  private static PropertySource<?> systemProperties(Map<String, Object> values) {
    return new MapPropertySource(StandardEnvironment.SYSTEM_PROPERTIES_PROPERTY_SOURCE_NAME, values);
  }

  /** Starts an application with lazy beans, which must not postpone the check. Later sources override earlier ones. */
  private static AnnotationConfigApplicationContext start(PropertySource<?>... sources) {
    AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    List.of(sources).forEach(context.getEnvironment().getPropertySources()::addFirst);
    ConfigurationPropertySources.attach(context.getEnvironment());
    context.addBeanFactoryPostProcessor(new LazyInitializationBeanFactoryPostProcessor());
    context.register(AssentAutoConfiguration.class);
    context.refresh();
    return context;
  }

  private static AssentProperties bind(PropertySource<?>... sources) {
    try (AnnotationConfigApplicationContext context = start(sources)) {
      return context.getBean(AssentProperties.class);
    }
  }

  private static String refusal(PropertySource<?> source) {
    return NestedExceptionUtils.getMostSpecificCause(assertThrows(RuntimeException.class, () -> start(source).close())).getMessage();
  }

  @ParameterizedTest
  @ValueSource(strings = {"assent.fail-fats", "assent.participant.keyfiles", "assent.client.deadline"})
  void unknownPropertyIsRejected(String name) {
    assertEquals("The elements [" + name + "] were left unbound.", refusal(file(Map.of(name, "true"))));
  }

  @Test
  void otherVariablesAndSystemPropertiesAreAccepted() {
    PropertySource<?> variables = variables(Map.of("ASSENT_URL", "http://127.0.0.1:1", "ASSENT_TOKEN", "token", "ASSENT_FAIL_FAST", "true",
        "ASSENT_SERVICE_HOST", "127.0.0.1", "ASSENT_PORT_7070_TCP", "tcp://127.0.0.1:7070", "ASSENT_PARTICIPANT_PORT", "8080"));
    PropertySource<?> importedDotEnv = file(Map.of("ASSENT_URL", "http://127.0.0.1:1"));
    assertTrue(bind(importedDotEnv, variables, systemProperties(Map.of("assent.version", "1.0"))).failFast());
  }

  @Test
  void emptyValuesAndOverriddenListsAreAccepted() {
    assertNull(bind(file(Map.of("assent.deadline", "${DEADLINE:}", "assent.pool-size", ""))).deadline());
    PropertySource<?> list = file(Map.of("assent.endpoints[0]", "http://127.0.0.1:1", "assent.endpoints[1]", "http://127.0.0.1:2"));
    for (PropertySource<?> override : List.of(file(Map.of("assent.endpoints[0]", "http://127.0.0.1:3")),
        variables(Map.of("ASSENT_ENDPOINTS", "http://127.0.0.1:3")))) {
      assertEquals(List.of("http://127.0.0.1:3"), bind(list, override).endpoints());
    }
  }

  @Test
  void everyPropertyOfTheGuideIsAccepted() throws IOException {
    Map<String, Object> values = new HashMap<>(Map.of("assent.isolation", "SERIALIZABLE", "assent.unjoined-requests", "reject"));
    String guide = Files.readString(Path.of("../../../docs/guides/java.md"));
    List<String> names = Pattern.compile("(?<=`)assent\\.[a-z.-]+(?=[`=])").matcher(guide).results().map(MatchResult::group)
        .filter(name -> !List.of("assent.commit", "assent.yaml").contains(name)).toList();
    assertTrue(names.contains("assent.participant.key-file"), names::toString);
    names.forEach(name -> values.putIfAbsent(name.equals("assent.databases") ? name + ".dataSource" : name, "1"));
    values.put("assent.enabled", "true");
    // With these values, the starter needs no database.
    values.putAll(Map.of("assent.decided-by", "false", "assent.participant.name", "false"));
    assertEquals("1", bind(file(values)).participant().keyFile());
  }
}
