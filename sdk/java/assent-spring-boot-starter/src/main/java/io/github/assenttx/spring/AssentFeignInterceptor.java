package io.github.assenttx.spring;

import feign.RequestInterceptor;
import feign.RequestTemplate;
import io.github.assenttx.Tx;

/** Like {@link AssentRequestInterceptor}, for Feign. The call must run on the transaction's thread, and not on a circuit breaker's. */
public final class AssentFeignInterceptor implements RequestInterceptor {
  @Override
  public void apply(RequestTemplate request) {
    Tx.find().ifPresent(tx -> tx.headers().forEach((name, value) -> {
      if (name.equals(Tx.HEADER) || !request.headers().containsKey(name)) {
        request.removeHeader(name).header(name, value);
      }
    }));
  }
}
