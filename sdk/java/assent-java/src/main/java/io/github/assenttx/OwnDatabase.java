package io.github.assenttx;

/** The application's database, and the name of the agent that ends its branches. */
record OwnDatabase(String service, Database database) {}
