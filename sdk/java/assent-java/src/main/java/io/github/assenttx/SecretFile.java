package io.github.assenttx;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermission;
import java.time.Duration;
import java.util.Collections;
import java.util.Set;
import java.util.function.Function;
import java.util.function.Supplier;

/** A file of secrets, which is read again so that they can be rotated. */
final class SecretFile<T> implements Supplier<T> {
  private static final Duration FRESH = Duration.ofSeconds(1);

  private final Path path;
  private final Function<String, T> parse;
  private T value;
  private Deadline stale = Deadline.after(FRESH);
  private boolean failing;

  SecretFile(Path path, Function<String, T> parse) {
    this.path = path;
    this.parse = parse;
    this.value = parse.apply(read(path));
  }

  @Override
  public synchronized T get() {
    if (stale.hasPassed()) {
      stale = Deadline.after(FRESH);
      try {
        value = parse.apply(read(path));
        failing = false;
      } catch (IllegalArgumentException e) {
        Assent.LOG.log(failing ? Level.DEBUG : Level.WARNING, "keeping the previous content of " + path + ": " + e.getMessage());
        failing = true;
      }
    }
    return value;
  }

  static String read(Path path) {
    try {
      if (path.getFileSystem().supportedFileAttributeViews().contains("posix") && !Collections.disjoint(
          Files.getPosixFilePermissions(path), Set.of(PosixFilePermission.OTHERS_READ, PosixFilePermission.OTHERS_WRITE))) {
        throw new IllegalArgumentException(path + " holds a secret, but every user has access to it: run chmod o-rw on it");
      }
      return Files.readString(path);
    } catch (IOException e) {
      throw new IllegalArgumentException("cannot read " + path + ": " + e, e);
    }
  }
}
