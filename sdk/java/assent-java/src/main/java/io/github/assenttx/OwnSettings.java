package io.github.assenttx;

/** The client's options for own branches. Each restores the behavior of an earlier release, and is described in {@link Assent.Builder}. */
record OwnSettings(boolean lenientJoins, boolean earlyHooks, boolean poolTimeouts, boolean ignoreSavepoints) {}
