package io.github.assenttx.spring;

import io.github.assenttx.Tx;
import java.io.IOException;
import org.springframework.http.HttpRequest;
import org.springframework.http.client.ClientHttpRequestExecution;
import org.springframework.http.client.ClientHttpRequestInterceptor;
import org.springframework.http.client.ClientHttpResponse;

/**
 * Passes the current transaction on with the requests of a {@code RestClient} or a {@code RestTemplate}. Add it only to the clients of your
 * own services. Outside a transaction, it does nothing.
 */
public final class AssentRequestInterceptor implements ClientHttpRequestInterceptor {
  @Override
  public ClientHttpResponse intercept(HttpRequest request, byte[] body, ClientHttpRequestExecution execution) throws IOException {
    Tx.find().ifPresent(tx -> tx.headers().forEach((name, value) -> {
      // The client's own trace context is more precise.
      if (name.equals(Tx.HEADER) || name.equals(Tx.CALL_HEADER) || request.getHeaders().getFirst(name) == null) {
        request.getHeaders().set(name, value);
      }
    }));
    return execution.execute(request, body);
  }
}
