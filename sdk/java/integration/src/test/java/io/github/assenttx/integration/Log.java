package io.github.assenttx.integration;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Level;
import java.util.logging.Logger;

/** Collects the SDK's warnings and errors until it is closed. */
final class Log implements AutoCloseable {
  private final Logger logger = Logger.getLogger("io.github.assenttx");
  final List<String> messages = new CopyOnWriteArrayList<>();

  Log() {
    logger.setLevel(Level.WARNING); // other tests change the root level
    logger.setFilter(entry -> {
      messages.add(entry.getMessage());
      return false;
    });
  }

  long count(String text) {
    return messages.stream().filter(message -> message.contains(text)).count();
  }

  @Override
  public void close() {
    logger.setFilter(null);
    logger.setLevel(null);
  }
}
