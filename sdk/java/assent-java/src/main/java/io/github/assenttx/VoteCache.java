package io.github.assenttx;

import java.util.LinkedHashMap;
import java.util.Map;

/** The yes votes of prepared branches, whose results are invisible in the database. The oldest are dropped first. */
final class VoteCache {
  private static final int MAX_ENTRIES = 10_000;
  private static final int MAX_CHARS = 16 << 20;

  private final Map<String, String> votes = new LinkedHashMap<>();
  private int chars;

  synchronized void put(String branch, String vote) {
    remove(branch);
    votes.put(branch, vote);
    chars += vote.length();
    while (votes.size() > MAX_ENTRIES || chars > MAX_CHARS) {
      remove(votes.keySet().iterator().next());
    }
  }

  synchronized String get(String branch, String otherwise) {
    return votes.getOrDefault(branch, otherwise);
  }

  synchronized void remove(String branch) {
    String vote = votes.remove(branch);
    chars -= vote == null ? 0 : vote.length();
  }
}
