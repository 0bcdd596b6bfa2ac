package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Type;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * A service whose operations and actions run in a PostgreSQL database. Call {@link #listen}, or serve {@link #handle} under a base URL,
 * and then {@link #register} that URL.
 *
 * <p>An operation votes no by throwing a {@link Refusal} or violating a constraint. After any other exception, the call is retried.
 *
 * <p>A handler's payload type is its contract. If decoding would drop a field, the call goes to another instance. If none knows the field,
 * an operation or an undoable action is refused, an undo waits, and a message is delivered without the field.
 */
public final class Participant {
  private static final Duration EXTERNAL_TIMEOUT = Duration.ofSeconds(35);

  private final Definition service;
  private final Database database;
  private final String identity;
  private final @Nullable String cluster;
  private final Routes routes;
  private final RunningCalls running = new RunningCalls();
  /** The timeouts of external calls, by path. */
  private final Map<String, Duration> externalPaths = new HashMap<>();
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

  /** Writes and flushes a response. The headers include {@link Participant#responseHeaders}. */
  @FunctionalInterface
  public interface Responder {
    void send(Response response, Map<String, String> headers) throws IOException;
  }

  /** The response to a call. Send it in UTF-8, with {@link Participant#responseHeaders}. */
  public record Response(int status, String body) {
    static Response error(int status, String message) {
      return new Response(status, Json.object("error", message).toString());
    }
  }

  record Definition(String name, Map<String, Handler<?>> operations, Map<String, Handler<?>> actions, Map<String, Handler<?>> undos,
      Map<String, Validation> validations, Map<String, Duration> timeouts, Payloads payloads, @Nullable Signatures signatures,
      boolean unsigned) {
    Fit fitAction(String action, Json payload, boolean findDiscarded) {
      Handler<?> handler = Objects.requireNonNull(actions.get(action));
      return Fit.of(action, payload, handler.payloadType(), payloads, handler.lockFields()::contains, findDiscarded);
    }

    /** The undo's own type only has to decode the payload. The action's type says which fields are unknown. */
    Fit fitUndo(String action, Json payload) {
      Type own = Objects.requireNonNull(undos.get(action)).payloadType();
      Fit judged = fitAction(action, payload, false);
      return own.equals(Objects.requireNonNull(actions.get(action)).payloadType()) ? judged
          : Fit.of(action, payload, own, payloads, _ -> true, false).withUnknown(judged.unknown());
    }
  }

  record Validation(Type payloadType, Consumer<Object> check) {}

  private Participant(Definition service, Database database, @Nullable String zone) {
    Json data = database.setUp(service.name(), !service.operations().isEmpty(), !service.actions().isEmpty());
    this.service = service;
    this.database = database;
    this.zone = zone;
    this.identity = data.get("identity").string();
    this.cluster = data.get("cluster").isNull() ? null : data.get("cluster").string();
    this.routes = new Routes(service, identity, new Branches(database, service.payloads()));
    service.timeouts().forEach((name, timeout) -> {
      if (Objects.requireNonNull(service.actions().get(name)).external()) {
        externalPaths.put("/actions/" + name + "/do", timeout);
        externalPaths.put("/actions/" + name + "/undo", timeout);
      }
    });
  }

  public static Builder builder(String name, Database database) {
    return new Builder(Settings.name(name), database);
  }

  public Database database() {
    return database;
  }

  /** Like {@link #handle(Request, Responder)}, but without the headers that make an undo wait for its fields and report dropped ones. */
  public Response handle(Request request) throws IOException {
    try (var _ = track(request)) {
      return routes.serve(request, new LinkedHashMap<>());
    }
  }

  /** Serves a call and sends its response. Do not interrupt it if the coordinator disconnects: the retry gets its vote. */
  public void handle(Request request, Responder responder) throws IOException {
    try (var _ = track(request)) {
      Map<String, String> headers = new LinkedHashMap<>(responseHeaders());
      Response response = routes.serve(request, headers);
      if (response.status() == 421) { // on a new connection, a load balancer chooses again
        headers.put("Connection", "close");
      }
      responder.send(response, headers);
    }
  }

  /** Returns whether a request's path is that of an external action or undo. Such calls may be slow, so keep them off a small pool. */
  public boolean isExternal(String path) {
    return externalPaths.containsKey(path);
  }

  private RunningCalls.@Nullable Running track(Request request) {
    Duration timeout = externalPaths.get(request.path());
    return timeout == null ? null : running.begin(timeout);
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
        Request request = new Request(exchange.getRequestMethod(), pathOf(exchange), exchange.getRequestURI().getRawQuery(),
            exchange.getRequestHeaders()::getFirst, exchange.getRequestBody(),
            exchange.getRemoteAddress().getAddress().isLoopbackAddress());
        handle(request, (response, headers) -> {
          byte[] body = response.body().getBytes(UTF_8);
          headers.forEach(exchange.getResponseHeaders()::set);
          exchange.sendResponseHeaders(response.status(), body.length);
          exchange.getResponseBody().write(body);
          exchange.getResponseBody().flush();
        });
      }
    };
  }

  private static String pathOf(HttpExchange exchange) {
    String base = exchange.getHttpContext().getPath();
    return exchange.getRequestURI().getPath().substring(base.length() - (base.endsWith("/") ? 1 : 0));
  }

  /** Serves the routes under a path such as {@code /assent}, on a port and threads of their own. Port 0 selects a free one. */
  public Listener listen(InetSocketAddress address, String path) throws IOException {
    return new Listener(address, path, httpHandler(), exchange -> isExternal(pathOf(exchange)), running);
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
    return Registration.start(assent.session(cluster), service.name(), instance, describe(base, instance), zone, running);
  }

  private Map<String, Object> describe(URI base, String instance) {
    Map<String, Object> actions = new TreeMap<>();
    service.actions().forEach((name, handler) -> {
      String url = base + "/actions/" + name;
      Map<String, Object> action = new TreeMap<>(handler.declaration());
      action.putAll(Map.of("do", url + "/do", "validate", url + "/validate"));
      Duration timeout = service.timeouts().get(name);
      if (timeout != null) {
        action.put("timeout", timeout);
      }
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
    private final Map<String, Validation> validations = new TreeMap<>();
    private final Map<String, Duration> timeouts = new TreeMap<>();
    private @Nullable Codec codec;
    private @Nullable Path keyFile = Settings.file("ASSENT_SERVICE_KEY_FILE");
    private boolean unsigned;
    private @Nullable Consumer<Database.Isolation> latestHandler;
    private @Nullable String latestAction;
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

    /** Adds the compensation of an action. It runs only if the action has taken effect. Its type may omit fields of the action's. */
    public <P> Builder undo(String action, Class<P> payloadType, VoidHandler<P> handler) {
      return add(undos, action, new Handler<>(payloadType, withoutResult(handler), List.of(), false));
    }

    /**
     * Adds an action whose effect is outside the database, such as a payment. It is retried until it returns or throws a {@link Refusal},
     * even after an abort, and is undone only then. It must pass {@link ExternalCall#idempotencyKey} to its provider. Its
     * {@link #timeout} is 35 seconds by default. If the provider has declined for good, throw {@link Declined}.
     */
    public <P> Builder externalAction(String action, Class<P> payloadType, ExternalHandler<P> handler, Lock... locks) {
      ResultHandler<P> code = (call, payload) -> handler.handle(new ExternalCall(call, "do"), payload);
      return add(actions, Settings.name(action), new Handler<>(payloadType, code, List.of(locks), true)).timeout(EXTERNAL_TIMEOUT);
    }

    /** Adds the compensation of an external action. It is retried until it returns. Its type may omit fields of the action's. */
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

    /**
     * Sets how long the coordinator waits for a call of the action that was added last, or of its undo. If the action has an undo, a
     * transaction without a timeout of its own gets that much longer.
     */
    public Builder timeout(Duration value) {
      if (latestAction == null) {
        throw new IllegalStateException("a timeout must directly follow its action");
      }
      timeouts.put(latestAction, TxOptions.positive(value));
      return this;
    }

    /** Checks the payload of an after-commit action before the decision. A {@link Refusal} aborts the transaction. */
    @SuppressWarnings("unchecked")
    public <P> Builder validate(String action, Class<P> payloadType, Consumer<P> check) {
      validations.put(action, new Validation(payloadType, payload -> check.accept((P) payload)));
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
      Signatures signatures = keyFile == null ? null : new Signatures(new SecretFile<>(keyFile, Signatures::parseKeys));
      return new Participant(define(signatures), database, Settings.zone(zone));
    }

    /**
     * Describes each of the service's pending undos and messages that these handlers could not take, or would take without a field. Call it
     * in a deployment's pipeline, and never at startup, where one bad message would prevent every restart. It does not connect to the
     * database, and registers nothing.
     *
     * @throws AssentException if the client cannot read payloads, which needs the role {@code read-data}
     */
    public List<String> checkPending(Assent assent) {
      return new PendingCheck(define(null), assent.session(null)).run();
    }

    private Definition define(@Nullable Signatures signatures) {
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
      return new Definition(name, new TreeMap<>(operations), Map.copyOf(actions), Map.copyOf(undos), Map.copyOf(validations),
          Map.copyOf(timeouts), new Payloads(codec), signatures, unsigned);
    }

    private Builder add(Map<String, Handler<?>> handlers, String key, Handler<?> handler) {
      handler.declaration(); // rejects a wrong template now, rather than at the registration
      if (handlers.putIfAbsent(key, handler) != null) {
        throw new IllegalArgumentException("\"" + key + "\" has two handlers");
      }
      latestHandler = handler.external() ? null : level -> handlers.put(key, handler.withIsolation(level));
      latestAction = handlers == actions ? key : null;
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
