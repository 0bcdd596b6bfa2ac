package io.github.assenttx;

/** The client's options for own branches. Each restores a behavior of 0.4.0, and is described in {@link Assent.Builder}. */
record OwnSettings(boolean lenientJoins, boolean earlyHooks, boolean poolTimeouts) {}
