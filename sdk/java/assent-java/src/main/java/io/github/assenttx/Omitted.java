package io.github.assenttx;

import java.util.AbstractList;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * Takes the place of a list that a response lacks, as a component of a record. The record's accessor throws instead of returning it, while
 * {@code toString}, {@code equals} and {@code hashCode} use the field, and so keep working.
 */
final class Omitted<T> extends AbstractList<T> {
  private final String id;
  private final @Nullable String service;
  private final boolean committed;

  Omitted(String id, @Nullable String service, boolean committed) {
    this.id = id;
    this.service = service;
    this.committed = committed;
  }

  /** Returns the list, unless it is omitted. */
  static <T> List<T> require(List<T> list) {
    if (list instanceof Omitted<T> omitted) {
      throw new ResultsOmittedException(omitted.id, omitted.service, omitted.committed);
    }
    return list;
  }

  /** Returns the members that a record's JSON has in addition to its components. */
  static Map<String, Boolean> flag(List<?> list) {
    return list instanceof Omitted ? Map.of("resultsOmitted", true) : Map.of();
  }

  @Override
  public T get(int index) {
    throw new IndexOutOfBoundsException(index);
  }

  @Override
  public int size() {
    return 0;
  }

  @Override
  public String toString() {
    return "<omitted>";
  }
}
