package io.github.assenttx.spring;

import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;

/** Tells {@link UnjoinedFilter} of a join on a thread that does not know its request, such as that of a CompletableFuture. */
final class ExpectedJoin {
  /** Only its request keeps an element alive, because an asynchronous request may end without another dispatch. */
  private static final Set<ExpectedJoin> ALL = Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

  private final String transaction;
  private volatile boolean happened;

  private ExpectedJoin(String transaction) {
    this.transaction = transaction;
  }

  static ExpectedJoin of(String transaction) {
    ExpectedJoin join = new ExpectedJoin(transaction);
    ALL.add(join);
    return join;
  }

  static void report(String transaction) {
    ALL.forEach(join -> {
      if (join.transaction.equals(transaction)) {
        join.happened = true;
      }
    });
  }

  boolean hasHappened() {
    return happened;
  }
}
