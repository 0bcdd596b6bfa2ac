package io.github.assenttx;

import java.net.URI;

/** Gives tests in other packages a place between a client and its transport. The methods run on the thread that sends the request. */
public abstract class Interceptor {
  /** Returns the URL to which the request goes. */
  protected abstract URI beforeRequest(String method, URI uri) throws InterruptedException;

  protected abstract void afterResponse() throws InterruptedException;

  public Assent.Builder install(Assent.Builder builder) {
    return builder.intercept(transport -> (request, waitMillis) -> {
      URI uri = beforeRequest(request.method(), request.uri());
      Transport.Response response = transport.send(new Transport.Request(request.method(), uri, request.headers(), request.body()),
          waitMillis);
      afterResponse();
      return response;
    });
  }
}
