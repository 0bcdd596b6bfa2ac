package io.github.assenttx.spring;

import feign.RequestInterceptor;
import feign.RequestTemplate;
import io.github.assenttx.Tx;

/** Like {@link AssentRequestInterceptor}, for Feign. Call the client on the transaction's thread. It may have a circuit breaker. */
public final class AssentFeignInterceptor implements RequestInterceptor {
  @Override
  public void apply(RequestTemplate request) {
    FeignCalls.transaction().ifPresent(tx -> tx.headers().forEach((name, value) -> {
      if (name.equals(Tx.HEADER) || name.equals(Tx.CALL_HEADER) || !request.headers().containsKey(name)) {
        request.removeHeader(name).header(name, value);
      }
    }));
  }
}
