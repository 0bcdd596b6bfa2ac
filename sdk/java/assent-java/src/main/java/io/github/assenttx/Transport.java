package io.github.assenttx;

import java.io.IOException;
import java.net.URI;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** Sends one HTTP request to a node. It never repeats a request, and follows no redirect. */
interface Transport {
  /** Returns the whole response, or fails once {@code waitMillis} have passed. */
  Response send(Request request, long waitMillis) throws Failure, InterruptedException;

  record Request(String method, URI uri, Map<String, String> headers, byte @Nullable [] body) {
    static Request get(String url) {
      return new Request("GET", URI.create(url), Map.of(), null);
    }
  }

  record Response(int status, Headers headers, byte[] body) {
    /** Returns the header's first value, or an empty string. */
    String header(String name) {
      String value = headers.get(name);
      return value == null ? "" : value;
    }
  }

  /** A request has no response. */
  final class Failure extends IOException {
    private static final long serialVersionUID = 1;

    /** If false, no byte of the request has left this process, so the node cannot have accepted it. */
    final boolean maybeSent;
    final boolean timedOut;

    Failure(String message, boolean maybeSent, boolean timedOut) {
      super(message);
      this.maybeSent = maybeSent;
      this.timedOut = timedOut;
    }

    @Override
    public String toString() {
      return String.valueOf(getMessage());
    }
  }
}
