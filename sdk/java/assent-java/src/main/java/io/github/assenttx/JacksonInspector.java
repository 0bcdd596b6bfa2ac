package io.github.assenttx;

import java.lang.reflect.Method;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * Finds a payload's unknown fields, with either version of Jackson. It does not model a type, because annotations, modules and custom
 * deserializers can change any rule. It watches which properties Jackson skips, so a payload that fits is decoded once.
 *
 * <p>Jackson reports no skipped properties for a type with {@code ignoreUnknown}. A second mapper, the revealing one, disregards that
 * setting. The fields that only this mapper reports are the discarded ones. Older versions report nothing beside an unwrapped property.
 */
final class JacksonInspector {
  static final String ELEMENT = "[]";
  static final String KEY = "*";

  private static final String PROBE = "assent probe";
  /** Limits the further decodings that find the paths of one payload's fields. */
  private static final int MAX_LOOKUPS = 100;
  /** Stands for an exception of the application's own, which has no path. */
  private static final Failure CRASH = new Failure(List.of(), null, null);

  private final Jackson plain;
  private final Jackson revealing;
  private final Set<Class<?>> collecting;
  private final Map<Class<?>, Set<String>> writtenNames = new ConcurrentHashMap<>();
  private final Map<Variant, Boolean> checked = new ConcurrentHashMap<>();

  /** What differs between the versions. */
  interface Jackson {
    /** With {@code lenient}, a missing primitive is zero. No handler may get such a value. */
    @Nullable Object read(String json, Type type, boolean lenient, Observer observer) throws Failure;

    /** Returns the properties that Jackson writes for a class, including its type id. */
    Set<String> writtenNames(Class<?> type);
  }

  interface Observer {
    /** Sees a skipped property that is not null, and returns whether reading must fail there. */
    boolean skipped(Site site, String name);
  }

  /**
   * An object with a skipped property.
   *
   * @param owner the class that reads the object, which may be a builder
   * @param trail the parser's way to the object. A parser cannot distinguish a map's keys from field names.
   */
  record Site(Class<?> owner, boolean builder, List<String> trail) {}

  /** Jackson's exception, without the values that its message quotes. */
  static final class Failure extends Exception {
    private static final long serialVersionUID = 1L;

    private final transient List<String> path;

    /** {@code rejection} is the exception of the type's constructor, if there is one. Its message is the application's own text. */
    Failure(List<String> path, @Nullable Class<?> expected, @Nullable Throwable rejection) {
      super(describe(path.isEmpty() ? "it" : "'" + join(path) + "'", expected, rejection), null, false, false);
      this.path = path;
    }

    private static String describe(String subject, @Nullable Class<?> expected, @Nullable Throwable rejection) {
      if (expected == null) {
        return subject + " is missing or invalid";
      }
      String invalid = "not a valid " + expected.getSimpleName();
      if (rejection == null) {
        return subject + " is missing, or " + invalid;
      }
      String why = isBuiltIn(expected) ? null : rejection.getMessage();
      return subject + " is " + invalid + (why == null ? "" : " (" + why + ")");
    }
  }

  /** Some subclasses of a polymorphic type may have custom deserializers. */
  private record Variant(Type declared, Class<?> actual) {}

  /**
   * The result of decoding a payload with one mapper.
   *
   * @param complete whether {@code skipped} is sure to have the path of every skipped field
   */
  private record Scan(@Nullable Object value, @Nullable String error, Set<String> skipped, boolean complete) {}

  /** The revealing mapper adds each class with an any-setter to {@code collecting} when it first meets that class. */
  JacksonInspector(Jackson plain, Jackson revealing, Set<Class<?>> collecting) {
    this.plain = plain;
    this.revealing = revealing;
    this.collecting = collecting;
  }

  Codec.Inspection inspect(String json, Type type, boolean findDiscarded) {
    Scan all = findDiscarded ? scan(revealing, json, type) : null;
    Scan own = all != null && all.error() == null && all.skipped().isEmpty() ? all : scan(plain, json, type);
    List<String> discarded = all == null || !all.complete() ? null
        : all.skipped().stream().filter(path -> !own.skipped().contains(path)).toList();
    Object value = own.value();
    boolean isChecked = hasObject(json) && (value == null ? probe(json, type) || collecting.contains(type)
        : checked.computeIfAbsent(new Variant(type, value.getClass()), _ -> probe(json, type) || collecting.contains(value.getClass())));
    return new Codec.Inspection(value, own.error(), List.copyOf(own.skipped()), isChecked, discarded);
  }

  private Scan scan(Jackson jackson, String json, Type type) {
    Map<Site, Set<String>> skipped = new LinkedHashMap<>();
    Observer collector = (site, name) -> {
      if (!writtenNames.computeIfAbsent(site.owner(), _ -> findWrittenNames(site)).contains(name)) {
        skipped.computeIfAbsent(site, _ -> new LinkedHashSet<>()).add(name);
      }
      return false;
    };
    Set<String> paths = new LinkedHashSet<>();
    try {
      Object value = jackson.read(json, type, false, collector);
      return new Scan(value, null, paths, addPaths(jackson, json, type, skipped, paths));
    } catch (Failure failure) {
      // Jackson reports a record's skipped properties only once it has constructed the record.
      boolean wasRead = readLeniently(jackson, json, type, collector) == null;
      return new Scan(null, failure.getMessage(), paths, addPaths(jackson, json, type, skipped, paths) && wasRead);
    }
  }

  /** A client may share the type, and then sends what Jackson derives from getters such as {@code isFree}. Nothing is lost with those. */
  private Set<String> findWrittenNames(Site site) {
    Set<String> names = new HashSet<>();
    Stream<Class<?>> types = site.builder() ? productsOf(site.owner()) : Stream.of(site.owner());
    types.forEach(type -> names.addAll(plain.writtenNames(type)));
    return names;
  }

  /** The method that builds may have any name. */
  private static Stream<Class<?>> productsOf(Class<?> builder) {
    return Stream.concat(Stream.of(builder.getDeclaredMethods()), Stream.of(builder.getMethods()))
        .filter(method -> method.getParameterCount() == 0).<Class<?>>map(Method::getReturnType).filter(type -> !isBuiltIn(type));
  }

  private static boolean isBuiltIn(Class<?> type) {
    return type.getPackageName().startsWith("java.");
  }

  /** Returns whether the revealing mapper reports a field that is added to the payload. */
  private boolean probe(String json, Type type) {
    Set<String> seen = new HashSet<>();
    readLeniently(revealing, withProbe(Json.parse(json)).toString(), type, (_, name) -> seen.add(name) && name.equals(PROBE));
    return seen.contains(PROBE);
  }

  /** Adds the probe to an object, or to the objects in an array. */
  private static Json withProbe(Json value) {
    if (!value.isObject()) {
      return value.elements().isEmpty() ? value : Json.of(value.elements().stream().map(JacksonInspector::withProbe).toList());
    }
    Map<String, Object> members = new LinkedHashMap<>(value.members());
    members.put(PROBE, true);
    return Json.of(members);
  }

  /** A payload without an object, such as an empty list, says nothing about its type. */
  private static boolean hasObject(String json) {
    return json.indexOf('{') >= 0;
  }

  /** Returns false if there are too many sites to look up. */
  private static boolean addPaths(Jackson jackson, String json, Type type, Map<Site, Set<String>> skipped, Set<String> paths) {
    List<Site> located = new ArrayList<>();
    skipped.forEach((site, names) -> {
      Site found = site.trail().isEmpty() ? site : located.stream().filter(known -> covers(known, site)).findAny().orElse(null);
      if (found == null && located.size() < MAX_LOOKUPS) {
        found = locate(jackson, json, type, site);
        located.add(found);
      }
      if (found != null) {
        String prefix = found.trail().isEmpty() ? "" : join(found.trail()) + ".";
        names.forEach(name -> paths.add(prefix + name));
      }
    });
    return located.size() < MAX_LOOKUPS;
  }

  /** Replaces the map keys in a site's trail. Only an exception learns, as it unwinds, which objects are maps. */
  private static Site locate(Jackson jackson, String json, Type type, Site site) {
    Failure failure = readLeniently(jackson, json, type, (other, _) -> other.equals(site));
    // If a custom deserializer has caught the exception, any name may be a key.
    List<String> path = failure != null && failure != CRASH ? failure.path
        : site.trail().stream().map(step -> step.equals(ELEMENT) ? step : KEY).toList();
    return new Site(site.owner(), site.builder(), path);
  }

  private static boolean covers(Site located, Site site) {
    List<String> path = located.trail();
    return located.owner() == site.owner() && path.size() == site.trail().size()
        && IntStream.range(0, path.size()).allMatch(i -> path.get(i).equals(KEY) || path.get(i).equals(site.trail().get(i)));
  }

  private static @Nullable Failure readLeniently(Jackson jackson, String json, Type type, Observer observer) {
    try {
      jackson.read(json, type, true, observer);
      return null;
    } catch (Failure failure) {
      return failure;
    } catch (RuntimeException e) { // the application's code did not expect a zero, or the probe
      return CRASH;
    }
  }

  /** Returns the step of a path for one of the references in Jackson's exception. {@code from} is an object or its class. */
  static String step(@Nullable Object from, @Nullable String name) {
    Class<?> type = from instanceof Class<?> c ? c : from == null ? Object.class : from.getClass();
    return name == null ? ELEMENT : Map.class.isAssignableFrom(type) || Map.Entry.class.isAssignableFrom(type) ? KEY : name;
  }

  private static String join(List<String> path) {
    StringBuilder text = new StringBuilder();
    path.forEach(step -> text.append(text.isEmpty() || step.equals(ELEMENT) ? "" : ".").append(step));
    return text.toString();
  }
}
