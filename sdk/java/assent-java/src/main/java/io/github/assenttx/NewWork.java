package io.github.assenttx;

/** The work that a request adds. Only requests that add some are given up under overload. */
enum NewWork {
  NONE,
  TRANSACTION,
  /** A local commit's submission or order request that gives up during an outage. It cannot commit without its mark. */
  FAILING_FAST,
  STEP
}
