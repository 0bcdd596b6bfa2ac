package io.github.assenttx;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.WeakHashMap;

/** The JDBC savepoints of a branch, and the listeners that wait for a rollback to one of them. */
final class Savepoints {
  private final List<Runnable> listeners = new ArrayList<>();
  /** The number of listeners before each savepoint. */
  private final Map<Object, Integer> positions = new WeakHashMap<>();

  /** Runs the listener after a rollback to a savepoint that exists now. */
  synchronized void onRollback(Runnable listener) {
    listeners.add(listener);
  }

  synchronized void add(Object savepoint) {
    positions.put(savepoint, listeners.size());
  }

  synchronized void rollBackTo(Object savepoint) {
    listeners.subList(positions.getOrDefault(savepoint, listeners.size()), listeners.size()).forEach(Runnable::run);
  }
}
