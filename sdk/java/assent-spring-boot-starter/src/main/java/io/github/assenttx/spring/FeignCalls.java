package io.github.assenttx.spring;

import feign.Capability;
import feign.InvocationHandlerFactory;
import feign.InvocationHandlerFactory.MethodHandler;
import feign.Target;
import io.github.assenttx.Tx;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/**
 * Carries a transaction from the thread that calls a Feign client to the circuit breaker's thread, which sends the request.
 *
 * <p>The transaction is bound to that one call. The attributes of the current request would not do: a scheduled job has none, and
 * {@code @Async} methods may share them. Only the header follows the call, so {@link Tx#current} still fails on the breaker's thread.
 */
final class FeignCalls {
  private static final ThreadLocal<Tx> CARRIED = new ThreadLocal<>();

  private FeignCalls() {}

  /** Returns the transaction for which this thread sends a request. After an abandoned call, its function may have returned. */
  static Optional<Tx> transaction() {
    return Tx.find().or(() -> Optional.ofNullable(CARRIED.get()));
  }

  private static MethodHandler carrying(Tx tx, MethodHandler send) {
    return arguments -> {
      Tx outer = CARRIED.get(); // a client's default method may call another method on this thread
      CARRIED.set(tx);
      try {
        return send.invoke(arguments);
      } finally {
        CARRIED.set(outer);
      }
    };
  }

  /** Public, because Feign calls it by reflection. */
  public static final class Carrier implements Capability {
    Carrier() {}

    @Override
    public InvocationHandlerFactory enrich(InvocationHandlerFactory breakers) {
      return (target, methods) -> new Handler(breakers, target, methods, breakers.create(target, methods));
    }
  }

  /** Gives each call in a transaction a new handler. The circuit's state is not in the handler, so all calls still share it. */
  private record Handler(InvocationHandlerFactory breakers, Target<?> target, Map<Method, MethodHandler> methods, InvocationHandler plain)
      implements InvocationHandler {
    @Override
    public @Nullable Object invoke(Object proxy, Method method, Object @Nullable [] arguments) throws Throwable {
      if (method.getDeclaringClass() == Object.class && method.getName().equals("equals") && arguments != null) {
        return arguments[0] instanceof Proxy other && Proxy.getInvocationHandler(other) instanceof Handler handler
            && target.equals(handler.target);
      }
      Tx tx = transaction().orElse(null);
      if (tx == null) {
        return plain.invoke(proxy, method, arguments);
      }
      Map<Method, MethodHandler> bound = new LinkedHashMap<>(methods);
      bound.replaceAll((key, send) -> carrying(tx, send));
      return breakers.create(target, bound).invoke(proxy, method, arguments);
    }
  }
}
