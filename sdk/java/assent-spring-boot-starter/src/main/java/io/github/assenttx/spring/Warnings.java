package io.github.assenttx.spring;

import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Logs each warning once. A message may name a class or a method, but nothing that varies from call to call. */
final class Warnings {
  private final Set<String> logged = ConcurrentHashMap.newKeySet();

  void log(String message) {
    if (logged.add(message)) {
      System.getLogger("io.github.assenttx").log(Level.WARNING, message);
    }
  }
}
