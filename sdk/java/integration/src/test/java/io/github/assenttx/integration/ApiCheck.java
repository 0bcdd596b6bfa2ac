package io.github.assenttx.integration;

import japicmp.cmp.JApiCmpArchive;
import japicmp.cmp.JarArchiveComparator;
import japicmp.cmp.JarArchiveComparatorOptions;
import japicmp.model.AccessModifier;
import japicmp.model.JApiBehavior;
import japicmp.model.JApiClass;
import japicmp.model.JApiCompatibility;
import japicmp.model.JApiCompatibilityChange;
import japicmp.model.JApiHasAccessModifier;
import japicmp.model.JApiMethod;
import japicmp.model.JApiParameter;
import java.io.File;
import java.io.IOException;
import java.lang.annotation.Retention;
import java.lang.annotation.Target;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Parameter;
import java.lang.reflect.RecordComponent;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DataObjectPropertyName;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * Prints each change between two sets of jars that could break a program. The SDK itself must not be on the class path.
 *
 * <p>japicmp compares classes and their members. It knows nothing of the components of records, the defaults of annotations or Spring's
 * properties, so those are compared by reflection.
 */
public final class ApiCheck {
  private ApiCheck() {}

  /** The arguments are the class paths of the released jars and of today's. */
  public static void main(String[] args) throws Exception {
    incompatibilities(jars(args[0]), jars(args[1])).forEach(System.out::println);
  }

  private static List<Path> jars(String classPath) {
    return Stream.of(classPath.split(File.pathSeparator)).map(Path::of).toList();
  }

  static SortedSet<String> incompatibilities(List<Path> released, List<Path> current) throws Exception {
    var options = new JarArchiveComparatorOptions();
    options.setAccessModifier(AccessModifier.PROTECTED);
    options.getIgnoreMissingClasses().setIgnoreAllMissingClasses(true); // the optional dependencies
    List<JApiClass> classes = new JarArchiveComparator(options).compare(archives(released), archives(current));

    var found = new TreeSet<String>();
    try (var oldLoader = loader(released); var newLoader = loader(current)) {
      for (JApiClass type : classes) {
        String name = type.getFullyQualifiedName();
        if (type.getOldClass().isEmpty() || !Modifier.isPublic(type.getOldClass().get().getModifiers())) {
          continue;
        }
        if (type.getNewClass().isEmpty()) {
          found.add(name + ": CLASS_REMOVED");
          continue;
        }
        var old = type.getOldClass().get();
        var outermost = old.getDeclaringClass() == null ? old : old.getDeclaringClass();
        if (!Modifier.isPublic(outermost.getModifiers())) {
          continue;
        }
        if (old.isAnnotation()) {
          compareAnnotations(oldLoader.loadClass(name), newLoader.loadClass(name), found);
        }
        if (old.hasAnnotation(ConfigurationProperties.class.getName())) {
          compareFacts(properties(oldLoader.loadClass(name)), properties(newLoader.loadClass(name)), found);
        }
        // Spring alone builds the records of properties, which change with every new one.
        boolean isForSpring = outermost.hasAnnotation(ConfigurationProperties.class.getName());
        if (!isForSpring && "java.lang.Record".equals(old.getClassFile().getSuperclass())
            && !components(oldLoader.loadClass(name)).equals(components(newLoader.loadClass(name)))) {
          found.add(name + ": RECORD_COMPONENTS_CHANGED");
        }
        report(name, type, found);
        type.getInterfaces().forEach(i -> report(name + " implements " + i.getFullyQualifiedName(), i, found));
        report(name + " superclass", type.getSuperclass(), found);
        type.getFields().forEach(field -> report(name + "." + field.getName(), field, found));
        if (!old.isAnnotation()) {
          type.getMethods().forEach(method -> report(name + "." + method.getName() + parameters(method), method, found));
        }
        if (!isForSpring) {
          type.getConstructors().forEach(constructor -> report(name + parameters(constructor), constructor, found));
        }
      }
    }
    return found;
  }

  /** A record pattern must name exactly these, in this order. */
  private static List<String> components(Class<?> type) {
    return type.isRecord() ? Stream.of(type.getRecordComponents()).map(RecordComponent::toString).toList() : List.of();
  }

  private static List<JApiCmpArchive> archives(List<Path> jars) {
    return jars.stream().map(jar -> new JApiCmpArchive(jar.toFile(), "0")).toList();
  }

  private static URLClassLoader loader(List<Path> jars) throws IOException {
    var urls = new ArrayList<URL>();
    for (Path jar : jars) {
      urls.add(jar.toUri().toURL());
    }
    return new URLClassLoader(urls.toArray(URL[]::new), ApiCheck.class.getClassLoader());
  }

  private static String parameters(JApiBehavior behavior) {
    return behavior.getParameters().stream().map(JApiParameter::getType).collect(Collectors.joining(", ", "(", ")"));
  }

  private static void report(String name, JApiCompatibility element, Set<String> found) {
    // japicmp also lists members that no program can use.
    if (element instanceof JApiHasAccessModifier member && member.getAccessModifier().getOldModifier()
        .filter(access -> access == AccessModifier.PRIVATE || access == AccessModifier.PACKAGE_PROTECTED).isPresent()) {
      return;
    }
    var changes = new ArrayList<JApiCompatibilityChange>(element.getCompatibilityChanges());
    if (element instanceof JApiBehavior behavior) {
      behavior.getParameters().forEach(parameter -> changes.addAll(parameter.getCompatibilityChanges()));
    }
    if (element instanceof JApiMethod method) {
      changes.addAll(method.getReturnType().getCompatibilityChanges());
    }
    for (JApiCompatibilityChange change : changes) {
      if (!change.isBinaryCompatible() || !change.isSourceCompatible()) {
        found.add(name + ": " + change.getType());
      }
    }
  }

  /** A fact is a line of text that describes something that programs can rely on. */
  private static void compareFacts(Set<String> old, Set<String> now, Set<String> found) {
    old.stream().filter(fact -> !now.contains(fact)).forEach(fact -> found.add(fact + ": removed or changed"));
  }

  private static void compareAnnotations(Class<?> old, Class<?> now, Set<String> found) {
    compareFacts(annotation(old), annotation(now), found);
    for (Method attribute : now.getDeclaredMethods()) {
      boolean isNew = Stream.of(old.getDeclaredMethods()).noneMatch(method -> method.getName().equals(attribute.getName()));
      if (isNew && attribute.getDefaultValue() == null) {
        found.add("@" + now.getName() + "." + attribute.getName() + ": added without a default");
      }
    }
  }

  private static Set<String> annotation(Class<?> type) {
    var facts = new TreeSet<String>();
    String name = "@" + type.getName();
    if (type.isAnnotationPresent(Retention.class)) {
      facts.add(name + " retention " + type.getAnnotation(Retention.class).value());
    }
    if (type.isAnnotationPresent(Target.class)) {
      Stream.of(type.getAnnotation(Target.class).value()).forEach(target -> facts.add(name + " target " + target.name()));
    }
    for (Method attribute : type.getDeclaredMethods()) {
      facts.add(name + "." + attribute.getName() + " of type " + attribute.getGenericReturnType().getTypeName());
      if (attribute.getDefaultValue() != null) {
        facts.add(name + "." + attribute.getName() + " default " + Arrays.deepToString(new Object[] {attribute.getDefaultValue()}));
      }
    }
    return facts;
  }

  private static Set<String> properties(Class<?> type) {
    var facts = new TreeSet<String>();
    ConfigurationProperties annotation = type.getAnnotation(ConfigurationProperties.class);
    if (annotation != null) {
      addProperties(annotation.value() + annotation.prefix(), type, facts); // aliases, of which one is set
    }
    return facts;
  }

  private static void addProperties(String prefix, Class<?> type, Set<String> facts) {
    RecordComponent[] components = type.getRecordComponents();
    Class<?>[] types = Stream.of(components).map(RecordComponent::getType).toArray(Class<?>[]::new);
    Parameter[] parameters = Stream.of(type.getDeclaredConstructors())
        .filter(constructor -> Arrays.equals(constructor.getParameterTypes(), types)).findAny().orElseThrow().getParameters();
    for (int i = 0; i < components.length; i++) {
      String name = prefix + "." + DataObjectPropertyName.toDashedForm(components[i].getName());
      DefaultValue value = parameters[i].getAnnotation(DefaultValue.class);
      facts.add("property " + name + " default " + (value == null ? "none" : Arrays.toString(value.value())));
      if (types[i].isRecord()) {
        addProperties(name, types[i], facts);
      }
    }
  }
}
