package io.github.assenttx.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.springframework.transaction.support.TransactionSynchronization;

/** Tests the outcomes that a differential table cannot provoke. */
class CacheChangesTest {
  @Test
  void unknownOutcomeEvictsAndAFailureSparesTheOtherChanges() throws NoSuchMethodException {
    List<String> calls = new ArrayList<>();
    CacheChanges changes = new CacheChanges(Object.class.getMethod("toString"));
    changes.add(() -> calls.add("put"), () -> {
      throw new IllegalStateException("the cache is down");
    });
    changes.add(() -> calls.add("put"), () -> calls.add("evict"));
    changes.afterCompletion(TransactionSynchronization.STATUS_UNKNOWN);
    assertEquals(List.of("evict"), calls);
  }
}
