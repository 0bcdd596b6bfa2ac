package io.github.assenttx;

import io.github.assenttx.JtaManager.Outcome;
import java.util.List;
import java.util.concurrent.atomic.LongAdder;
import java.util.stream.Stream;

/** What a {@link JtaManager} has done since it was built. */
final class JtaCounters {
  final LongAdder leftToAgents = new LongAdder();
  private final List<LongAdder> ended = Stream.generate(LongAdder::new).limit(2L * Outcome.values().length).toList();

  LongAdder ended(Outcome outcome, boolean joint) {
    return ended.get(2 * outcome.ordinal() + (joint ? 1 : 0));
  }
}
