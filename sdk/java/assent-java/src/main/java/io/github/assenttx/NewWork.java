package io.github.assenttx;

/** The work that a request adds. Only requests that add some are given up under overload. */
enum NewWork {
  NONE,
  TRANSACTION,
  STEP
}
