package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpHandler;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * A service whose operations and actions run in a PostgreSQL database. Call {@link #listen}, or serve {@link #handle} under a base URL,
 * and then {@link #register} that URL.
 *
 * <p>An operation votes no by throwing a {@link Refusal} or violating a constraint. After any other exception, the call is retried.
 */
public final class Participant {
  private final Definition service;
  private final Database database;
  private final String identity;
  private final @Nullable String cluster;
  private final Routes routes;
  private final @Nullable String zone;

  /** Work without a result. */
  @FunctionalInterface
  public interface VoidHandler<P> {
    void handle(Call call, P payload) throws Exception;
  }

  /** Work whose result goes to the client. */
  @FunctionalInterface
  public interface ResultHandler<P> {
    @Nullable Object handle(Call call, P payload) throws Exception;
  }

  /** Work outside the database. Its result goes to the client and to the undo. */
  @FunctionalInterface
  public interface ExternalHandler<P> {
    @Nullable Object handle(ExternalCall call, P payload) throws Exception;
  }

  /** The compensation of work outside the database. */
  @FunctionalInterface
  public interface ExternalUndo<P> {
    void handle(ExternalCall call, P payload) throws Exception;
  }

  /** A call from the coordinator. {@code path} is relative to the base URL, as in {@code /prepare}; the query and the body are raw. */
  public record Request(String method, String path, @Nullable String query, Headers headers, InputStream body, boolean fromLoopback) {}

  /** The response to a call. Send it in UTF-8, with {@link Participant#responseHeaders}. */
  public record Response(int status, String body) {
    static Response error(int status, String message) {
      return new Response(status, Json.object("error", message).toString());
    }
  }

  record Definition(String name, Map<String, Handler<?>> operations, Map<String, Handler<?>> actions, Map<String, Handler<?>> undos,
      Map<String, BiConsumer<Json, Payloads>> validations, Payloads payloads, @Nullable Signatures signatures, boolean unsigned) {}

  private Participant(Definition service, Database database, @Nullable String zone) {
    Json data = database.setUp(service.name(), !service.operations().isEmpty(), !service.actions().isEmpty());
    this.service = service;
    this.database = database;
    this.zone = zone;
    this.identity = data.get("identity").string();
    this.cluster = data.get("cluster").isNull() ? null : data.get("cluster").string();
    this.routes = new Routes(service, identity, new Branches(database, service.payloads()));
  }

  public static Builder builder(String name, Database database) {
    return new Builder(Settings.name(name), database);
  }

  public Database database() {
    return database;
  }

  /** Serves a call. Do not interrupt it if the coordinator disconnects: the retry gets its vote. */
  public Response handle(Request request) throws IOException {
    return routes.serve(request);
  }

  /**
   * Returns the headers of every response. They include the identity of the service's data, which distinguishes its responses from
   * those of a program that takes over its address.
   */
  public Map<String, String> responseHeaders() {
    return Map.of("Content-Type", "application/json", "Assent-Identity", identity);
  }

  /** Returns a handler for the JDK's HTTP server. The server needs an executor with many threads, because calls wait for each other. */
  public HttpHandler httpHandler() {
    return exchange -> {
      try (exchange) {
        String base = exchange.getHttpContext().getPath().replaceFirst("/$", "");
        URI uri = exchange.getRequestURI();
        Response response = handle(new Request(exchange.getRequestMethod(), uri.getPath().substring(base.length()), uri.getRawQuery(),
            exchange.getRequestHeaders()::getFirst, exchange.getRequestBody(),
            exchange.getRemoteAddress().getAddress().isLoopbackAddress()));
        byte[] body = response.body().getBytes(UTF_8);
        responseHeaders().forEach(exchange.getResponseHeaders()::set);
        exchange.sendResponseHeaders(response.status(), body.length);
        exchange.getResponseBody().write(body);
      }
    };
  }

  /** Serves the routes under a path such as {@code /assent}, on a port and threads of their own. Port 0 selects a free one. */
  public Listener listen(InetSocketAddress address, String path) throws IOException {
    return new Listener(address, path, httpHandler());
  }

  /** Returns whether every call must have a valid signature. */
  public boolean isSigned() {
    return service.signatures() != null;
  }

  /**
   * Registers this process as an instance of the service, and keeps it registered. Call it once the server listens. If the coordinator
   * is unreachable, the registration continues in the background.
   *
   * @param url the base URL at which the coordinator reaches this process
   * @throws RejectedException if the coordinator rejects the registration
   */
  public Registration register(Assent assent, String url) {
    URI base = Settings.baseUrl(url);
    if (!isSigned() && !service.unsigned() && !Settings.isLoopback(base)) {
      throw new IllegalStateException("anyone who can reach " + base + " could commit work: set ASSENT_SERVICE_KEY_FILE to the output of "
          + "`assent service key " + service.name() + "`, or allow unsigned calls explicitly");
    }
    // A restarted process keeps its name, and so replaces its predecessor.
    String instance = base.getAuthority().replaceAll("[^A-Za-z0-9._:-]", "").replaceFirst("^[^A-Za-z0-9]+", "");
    instance = instance.substring(0, Math.min(instance.length(), 128));
    return Registration.start(assent.session(cluster), service.name(), instance, describe(base, instance), zone);
  }

  private Map<String, Object> describe(URI base, String instance) {
    Map<String, Object> actions = new TreeMap<>();
    service.actions().forEach((name, handler) -> {
      String url = base + "/actions/" + name;
      Map<String, Object> action = new TreeMap<>(handler.declaration());
      action.putAll(Map.of("do", url + "/do", "validate", url + "/validate"));
      if (service.undos().containsKey(name)) {
        action.put("undo", url + "/undo");
        if (!handler.external()) { // nothing here could keep a late call from taking effect at a provider
          action.put("tombstone", true);
        }
      }
      actions.put(name, action);
    });
    Map<String, Object> body = new TreeMap<>(Map.of("instance", instance, "identity", identity, "actions", actions));
    if (!service.operations().isEmpty()) {
      body.put("capabilities", List.of("one_phase", "tombstone", "list_in_doubt"));
      body.put("http", Map.of("prepare", base + "/prepare", "commit", base + "/commit", "rollback", base + "/rollback",
          "status", base + "/status", "in_doubt", base + "/in-doubt"));
    } else { // the listing also reports a failing clean-up
      body.put("http", Map.of("in_doubt", base + "/in-doubt"));
    }
    // Once any operation is declared, the coordinator rejects the names of those that are not.
    if (service.operations().values().stream().anyMatch(handler -> !handler.locks().isEmpty())) {
      Map<String, Object> operations = new TreeMap<>();
      service.operations().forEach((name, handler) -> operations.put(name, handler.declaration()));
      body.put("operations", operations);
    }
    return body;
  }

  /**
   * Collects the handlers of a participant.
   *
   * <p>Locks are templates such as {@code accounts/{account}}, from which the coordinator derives the keys of each payload. A placeholder
   * has the type of the payload's field of that name, unless it states one, as in {@code {account:integer}}.
   */
  public static final class Builder {
    private final String name;
    private final Database database;
    private final Map<String, Handler<?>> operations = new TreeMap<>();
    private final Map<String, Handler<?>> actions = new TreeMap<>();
    private final Map<String, Handler<?>> undos = new TreeMap<>();
    private final Map<String, BiConsumer<Json, Payloads>> validations = new TreeMap<>();
    private @Nullable Codec codec;
    private @Nullable Path keyFile = Settings.file("ASSENT_SERVICE_KEY_FILE");
    private boolean unsigned;
    private @Nullable Consumer<Database.Isolation> latestHandler;
    private @Nullable String zone = Settings.variable("ASSENT_ZONE");

    private Builder(String name, Database database) {
      this.name = name;
      this.database = database;
    }

    /** Adds a prepared operation. A payload names it in its member {@code op}, which the only operation of a service does not need. */
    public <P> Builder operation(String op, Class<P> payloadType, VoidHandler<P> handler, Lock... locks) {
      return operationWithResult(op, payloadType, withoutResult(handler), locks);
    }

    public <P> Builder operationWithResult(String op, Class<P> payloadType, ResultHandler<P> handler, Lock... locks) {
      return add(operations, op, new Handler<>(payloadType, handler, List.of(locks), false));
    }

    /** Adds an action, whose database work commits at once, and only once. It can have locks only if it has an undo. */
    public <P> Builder action(String action, Class<P> payloadType, VoidHandler<P> handler, Lock... locks) {
      return actionWithResult(action, payloadType, withoutResult(handler), locks);
    }

    public <P> Builder actionWithResult(String action, Class<P> payloadType, ResultHandler<P> handler, Lock... locks) {
      return add(actions, Settings.name(action), new Handler<>(payloadType, handler, List.of(locks), false));
    }

    /** Adds the compensation of an action. It runs only if the action has taken effect. */
    public <P> Builder undo(String action, Class<P> payloadType, VoidHandler<P> handler) {
      return add(undos, action, new Handler<>(payloadType, withoutResult(handler), List.of(), false));
    }

    /**
     * Adds an action whose effect is outside the database, such as a payment. It is retried until it returns or throws a {@link Refusal},
     * even after an abort, and is undone only then. It must pass {@link ExternalCall#idempotencyKey} to its provider.
     */
    public <P> Builder externalAction(String action, Class<P> payloadType, ExternalHandler<P> handler, Lock... locks) {
      ResultHandler<P> code = (call, payload) -> handler.handle(new ExternalCall(call, "do"), payload);
      return add(actions, Settings.name(action), new Handler<>(payloadType, code, List.of(locks), true));
    }

    /** Adds the compensation of an external action. It is retried until it returns. */
    public <P> Builder externalUndo(String action, Class<P> payloadType, ExternalUndo<P> handler) {
      ResultHandler<P> code = withoutResult((call, payload) -> handler.handle(new ExternalCall(call, "undo"), payload));
      return add(undos, action, new Handler<>(payloadType, code, List.of(), true));
    }

    /**
     * Sets the isolation level of the operation, action or undo that was added last, in place of its {@link Database}'s. The operations of
     * one transaction share a local transaction, which gets the strictest of their levels.
     */
    public Builder isolation(Database.Isolation level) {
      if (latestHandler == null) {
        throw new IllegalStateException("an isolation level must follow an operation, action or undo that runs in the database");
      }
      latestHandler.accept(level);
      return this;
    }

    /** Checks the payload of an after-commit action before the decision. A {@link Refusal} aborts the transaction. */
    public <P> Builder validate(String action, Class<P> payloadType, Consumer<P> check) {
      validations.put(action, (json, payloads) -> check.accept(Handler.decode(json, payloadType, payloads)));
      return this;
    }

    public Builder codec(Codec value) {
      codec = value;
      return this;
    }

    /** Sets the file of signing keys, which may change. The default is {@code ASSENT_SERVICE_KEY_FILE}. */
    public Builder keyFile(Path file) {
      keyFile = file;
      return this;
    }

    /** Without a key, accepts calls from any host rather than only from this one. Something else must then protect the routes. */
    public Builder unsigned() {
      unsigned = true;
      return this;
    }

    /** Names the zone in which this process runs. A node prefers the healthy instances in its own. Default: {@code ASSENT_ZONE}. */
    public Builder zone(String zone) {
      this.zone = zone;
      return this;
    }

    /** Installs the schema {@code assent_v1} if it is missing or outdated, and checks that the server cannot lose a vote. */
    public Participant build() {
      if (operations.isEmpty() && actions.isEmpty()) {
        throw new IllegalStateException("the participant " + name + " has neither operations nor actions");
      }
      Stream.concat(undos.keySet().stream(), validations.keySet().stream()).filter(key -> !actions.containsKey(key)).forEach(key -> {
        throw new IllegalStateException("there is an undo or a validation for \"" + key + "\", but no such action");
      });
      undos.forEach((key, undo) -> {
        if (undo.external() != Objects.requireNonNull(actions.get(key)).external()) {
          throw new IllegalStateException("the action \"" + key + "\" and its undo must both be external, or neither");
        }
      });
      Signatures signatures = keyFile == null ? null : new Signatures(new SecretFile<>(keyFile, Signatures::parseKeys));
      return new Participant(new Definition(name, new TreeMap<>(operations), Map.copyOf(actions), Map.copyOf(undos),
          Map.copyOf(validations), new Payloads(codec), signatures, unsigned), database, Settings.zone(zone));
    }

    private Builder add(Map<String, Handler<?>> handlers, String key, Handler<?> handler) {
      handler.declaration(); // rejects a wrong template now, rather than at the registration
      if (handlers.putIfAbsent(key, handler) != null) {
        throw new IllegalArgumentException("\"" + key + "\" has two handlers");
      }
      latestHandler = handler.external() ? null : level -> handlers.put(key, handler.withIsolation(level));
      return this;
    }

    private static <P> ResultHandler<P> withoutResult(VoidHandler<P> handler) {
      return (call, payload) -> {
        handler.handle(call, payload);
        return null;
      };
    }
  }
}
