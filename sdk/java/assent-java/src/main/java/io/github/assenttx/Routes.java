package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.URLDecoder;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Checks the origin and the form of the coordinator's calls, and finds their handlers. */
final class Routes {
  private static final int MAX_BODY_BYTES = 20 << 20;
  private static final Pattern ACTION = Pattern.compile("/actions/([^/]+)/(do|undo|validate)");
  private static final Set<String> PHASES = Set.of("/prepare", "/commit", "/rollback", "/status");
  /** How long a provider is trusted to repeat its response for an idempotency key. */
  private static final Duration KEY_LIFETIME = Duration.ofHours(1);

  private final Participant.Definition service;
  private final String identity;
  private final Branches branches;

  /** Ends a call that must change nothing. */
  private static final class Denial extends Exception {
    private static final long serialVersionUID = 1L;

    private final int status;

    Denial(int status, String message) {
      super(message, null, false, false);
      this.status = status;
    }
  }

  Routes(Participant.Definition service, String identity, Branches branches) {
    this.service = service;
    this.identity = identity;
    this.branches = branches;
  }

  /** Adds the response's own headers to {@code headers}. */
  Participant.Response serve(Participant.Request request, Map<String, String> headers) throws IOException {
    try {
      Matcher action = ACTION.matcher(request.path());
      boolean listing = request.path().equals("/in-doubt");
      require(action.matches() || listing || !service.operations().isEmpty() && PHASES.contains(request.path()), 404, "no such route");
      require(request.method().equals(listing ? "GET" : "POST"), 405, "wrong method");
      byte[] body = authenticate(request);
      if (listing) {
        return list(request);
      }
      require(header(request, "Content-Type").toLowerCase(Locale.ROOT).startsWith("application/json"), 415, "the body must be JSON");
      return action.matches() ? act(request, action.group(1), action.group(2), body, headers) : branch(request, body);
    } catch (Denial denial) {
      return Participant.Response.error(denial.status, String.valueOf(denial.getMessage()));
    }
  }

  private byte[] authenticate(Participant.Request request) throws IOException, Denial {
    Signatures signatures = service.signatures();
    if (signatures == null && !service.unsigned()) {
      require(request.fromLoopback() && header(request, "Forwarded").isEmpty() && header(request, "X-Forwarded-For").isEmpty(), 403,
          "without a signing key, this participant accepts calls only from its own host");
    }
    byte[] body = request.body().readNBytes(MAX_BODY_BYTES + 1);
    require(body.length <= MAX_BODY_BYTES, 413, "the body is too large");
    require(body.length > 0 || !header(request, "Content-Length").matches("[1-9][0-9]*"), 500,
        "the body has already been read: serve these routes before any filter that parses bodies");
    require(signatures == null || signatures.coversBody(request.headers(), body), 401, "the signature is missing or wrong");
    return body;
  }

  /** The URL is not signed, so the signature must name the work that the route would do. */
  private void checkSubject(Participant.Request request, String subject, boolean newWork) throws Denial {
    if (service.signatures() != null) {
      require(header(request, "Webhook-Id").equals(subject), 401, "the signature is for another call");
      require(!newWork || Signatures.isRecent(request.headers()), 401, "the signature's time is off by more than an hour");
    }
  }

  private Participant.Response list(Participant.Request request) throws Denial {
    checkSubject(request, "in-doubt", true);
    Map<String, String> query = new HashMap<>();
    try {
      for (String parameter : Objects.requireNonNullElse(request.query(), "").split("&")) {
        String[] pair = parameter.split("=", 2);
        query.put(pair[0], pair.length == 2 ? URLDecoder.decode(pair[1], UTF_8) : "");
      }
    } catch (IllegalArgumentException e) {
      throw new Denial(400, "the query is malformed");
    }
    return branches.read("in_doubt", Json.object("service", service.name(), "limit", query.get("limit"), "after", query.get("after")));
  }

  private Participant.Response branch(Participant.Request request, byte[] body) throws Denial {
    String phase = request.path().substring(1);
    Json json = parse(body);
    require(json.isObject(), 400, "the body is not a JSON object");
    String key = json.get("transaction").string() + "/" + json.get("branch").string();
    checkSubject(request, key + "/" + phase, phase.equals("prepare"));
    Map<String, Json> call = new LinkedHashMap<>(json.members());
    call.remove("operations");
    if (!phase.equals("prepare")) {
      Json described = Json.object("service", service.name(), "phase", phase, "call", call);
      return phase.equals("status") ? branches.read("status", described) : branches.finish(key, described);
    }
    List<Json> payloads = new ArrayList<>();
    byte[] digest = new byte[0];
    for (Json operation : json.get("operations").elements()) {
      require(operation.members().containsKey("payload"), 400, "an operation has no payload");
      payloads.add(operation.get("payload"));
      digest = sha256(digest, operation.get("payload").toString().getBytes(UTF_8));
    }
    Json described = Json.object("service", service.name(), "phase", phase, "call", call, "count", payloads.size(),
        "digest", HexFormat.of().formatHex(digest));
    OnMisfit mode = OnMisfit.of(request.headers());
    List<Fit> fits = payloads.stream().map(payload -> fitOperation(payload).under(mode)).toList();
    if (mode == OnMisfit.DECLINE && fits.stream().anyMatch(Fit::isMisfit)) {
      return Fit.decline(fits);
    }
    AtomicInteger unfinished = new AtomicInteger(-1); // the position of the operation that is running or has failed
    List<Handler<?>> handlers = fits.stream().map(Fit::handler).<Handler<?>>map(service.operations()::get).filter(Objects::nonNull)
        .toList();
    Participant.Response response = branches.work(key, json.get("token").string(), described, handlers, context -> {
      List<Json> results = new ArrayList<>();
      for (Fit fit : fits) {
        unfinished.set(results.size());
        fit.require(); // an unknown op has no handler
        results.add(handlers.get(results.size()).run(context, fit, service.payloads()));
      }
      unfinished.set(-1);
      return results;
    });
    return unfinished.get() < 0 ? response : withPosition(response, unfinished.get());
  }

  /** Names the refused operation, if the response is a no vote. */
  private static Participant.Response withPosition(Participant.Response response, int position) {
    Json body = Json.parse(response.body());
    if (!body.get("vote").string().equals("no")) {
      return response;
    }
    Map<String, Object> vote = new LinkedHashMap<>(body.members());
    vote.put("position", position);
    return new Participant.Response(response.status(), Json.of(vote).toString());
  }

  private Fit fitOperation(Json payload) {
    Map<String, Handler<?>> operations = service.operations();
    boolean implied = operations.size() == 1 && !payload.members().containsKey("op");
    String name = implied ? operations.keySet().iterator().next() : payload.get("op").string();
    Handler<?> handler = operations.get(name);
    if (handler == null) {
      return Fit.undecodable("its \"op\" must be one of " + operations.keySet());
    }
    return Fit.of(name, payload, handler.payloadType(), service.payloads(),
        path -> path.equals("op") || handler.lockFields().contains(path), false);
  }

  private Participant.Response act(Participant.Request request, String name, String phase, byte[] body, Map<String, String> headers)
      throws Denial {
    String idempotencyKey = header(request, "Idempotency-Key");
    boolean undoable = service.undos().containsKey(name);
    boolean newWork = phase.equals("do") && undoable && !header(request, "Assent-When").equals("after_commit");
    checkSubject(request, idempotencyKey + "/" + name.replace(".", "%2E"), newWork);
    Signatures signatures = service.signatures();
    require(signatures == null || signatures.coversActionHeaders(request.headers()), 401, "the headers' signature is missing or wrong");
    require(idempotencyKey.endsWith("/" + phase), signatures == null ? 400 : 401, "the Idempotency-Key is for another call");
    Handler<?> handler = (phase.equals("undo") ? service.undos() : service.actions()).get(name);
    if (handler == null) {
      throw new Denial(404, "no such action");
    }
    Json json = parse(body);
    if (phase.equals("validate")) {
      return validate(request, name, json);
    }
    boolean undo = phase.equals("undo");
    require(!undo || json.members().containsKey("payload"), 400, "the undo has no payload");
    if (handler.external()) {
      checkAddressee(request);
    }
    OnMisfit mode = OnMisfit.of(request.headers());
    boolean mayBeUndone = !undo && mode != OnMisfit.DROP && header(request, "Assent-When").isEmpty();
    String ignored = header(request, "Assent-Ignore-Fields");
    Fit found = undo ? service.fitUndo(name, json.get("payload")).ignoring(ignored) : service.fitAction(name, json, mayBeUndone);
    Fit fit = found.under(mode == OnMisfit.DECLINE && found.ignoring(ignored).unknown().isEmpty() ? OnMisfit.DROP : mode);
    if (mode == OnMisfit.DECLINE && fit.isMisfit()) {
      return Fit.decline(List.of(fit));
    }
    Participant.Response response = handler.external() ? external(request, handler, fit, undo ? json.get("result") : Json.NULL)
        : inDatabase(request, phase, undoable, handler, fit, body);
    if (!undo && response.status() == 200) {
      reportFields(mode, found, mayBeUndone, headers);
    }
    return response;
  }

  /** With {@code Assent-Fields}, the undo waits for a version that knows every field but the dropped ones, so their list must be whole. */
  private static void reportFields(OnMisfit mode, Fit fit, boolean mayBeUndone, Map<String, String> headers) {
    // Under REFUSE, only a duplicate succeeds with unknown fields, and the instance that ran its first attempt may have known them.
    String dropped = mayBeUndone ? fit.allDiscarded() : mode == OnMisfit.REFUSE ? "" : fit.dropped();
    if (dropped == null || mayBeUndone && !fit.checked()) {
      return;
    }
    if (mode != OnMisfit.DROP && fit.checked()) {
      headers.put("Assent-Fields", "checked");
    }
    if (!dropped.isEmpty()) {
      headers.put("Assent-Dropped-Fields", dropped);
    }
  }

  private Participant.Response inDatabase(Participant.Request request, String phase, boolean undoable, Handler<?> handler, Fit fit,
      byte[] body) {
    String idempotencyKey = header(request, "Idempotency-Key");
    Map<String, String> headers = new HashMap<>(Map.of("idempotency-key", idempotencyKey));
    for (String header : Signatures.ACTION_HEADERS) {
      if (!header(request, header).isEmpty()) {
        headers.put(header, header(request, header));
      }
    }
    Json described = Json.object("service", service.name(), "phase", phase, "headers", headers, "undoable", undoable,
        "digest", HexFormat.of().formatHex(sha256(new byte[0], body)));
    String key = idempotencyKey.substring(0, idempotencyKey.lastIndexOf('/'));
    AtomicBoolean needed = new AtomicBoolean(); // a duplicate, or an undo without its do, needs no payload
    Participant.Response response = branches.work(key, header(request, "Assent-Token"), described, List.of(handler), call -> {
      needed.set(true);
      return List.of(handler.run(call, fit, service.payloads()));
    });
    return phase.equals("undo") && needed.get() && fit.isMisfit() ? Participant.Response.error(500, fit.problem()) : response;
  }

  /** The schema's functions check this for the calls that reach them. */
  private void checkAddressee(Participant.Request request) throws Denial {
    require(Set.of("", service.name()).contains(header(request, "Assent-Service")), 421, "the call is meant for another service");
    require(Set.of("", identity).contains(header(request, "Assent-Identity")), 421, "the call is meant for other data");
  }

  private Participant.Response external(Participant.Request request, Handler<?> handler, Fit payload, Json result) throws Denial {
    String[] key = header(request, "Idempotency-Key").split("/");
    require(key.length == 3 && Ids.isValid(key[0]) && key[1].matches("[1-9][0-9]{0,9}"), 400, "the Idempotency-Key is malformed");
    boolean undo = key[2].equals("undo");
    if (undo && payload.isMisfit()) {
      throw new Denial(500, payload.problem());
    }
    Call call = new Call(null, key[0] + "/" + key[1], header(request, "Assent-Token"), result, service.payloads());
    try {
      Json returned = handler.run(call, payload, service.payloads());
      return new Participant.Response(200, undo ? "{}" : returned.toString());
    } catch (Exception e) {
      Refusal refusal = undo ? null : Sql.cause(e, Refusal.class, any -> true);
      if (refusal != null) { // an earlier attempt may still take effect, unless the provider has stored the refusal
        return refuse(refusal, refusal instanceof Declined && Ids.age(key[0]).compareTo(KEY_LIFETIME) < 0);
      }
      Assent.LOG.log(Level.ERROR, "the external call " + String.join("/", key) + " failed, and will be retried", e);
      throw new Denial(500, "internal error, see the participant's log");
    }
  }

  private static Participant.Response refuse(Refusal refusal, boolean isFinal) {
    Json body = Json.object("reason", refusal.getMessage(), "code", refusal.refusalCode(), "refused", isFinal ? true : null);
    return new Participant.Response(422, body.toString());
  }

  /** It never judges unknown fields, because a message is delivered without them. */
  private Participant.Response validate(Participant.Request request, String name, Json payload) throws Denial {
    checkAddressee(request);
    Participant.Validation validation = service.validations().get(name);
    Fit action = service.fitAction(name, payload, false).under(OnMisfit.DROP);
    Fit own = validation == null ? action : Fit.of(name, payload, validation.payloadType(), service.payloads(), _ -> true, false);
    if (OnMisfit.of(request.headers()) == OnMisfit.DECLINE && (action.isMisfit() || own.isMisfit())) {
      return Fit.decline(List.of(action, own));
    }
    try {
      action.require();
      if (validation != null) {
        validation.check().accept(own.require());
      }
      return new Participant.Response(200, "{}");
    } catch (Refusal refusal) {
      return refuse(refusal, false);
    } catch (RuntimeException e) {
      Assent.LOG.log(Level.ERROR, "the validation of " + name + " failed", e);
      throw new Denial(500, "internal error, see the participant's log");
    }
  }

  private static Json parse(byte[] body) throws Denial {
    try {
      return Json.parse(body);
    } catch (IllegalArgumentException e) {
      throw new Denial(400, "the body is " + e.getMessage());
    }
  }

  private static byte[] sha256(byte[] first, byte[] second) {
    try {
      MessageDigest hash = MessageDigest.getInstance("SHA-256");
      hash.update(first);
      return hash.digest(second);
    } catch (GeneralSecurityException e) {
      throw new IllegalStateException(e);
    }
  }

  private static String header(Participant.Request request, String name) {
    return Signatures.value(request.headers(), name);
  }

  private static void require(boolean condition, int status, String message) throws Denial {
    if (!condition) {
      throw new Denial(status, message);
    }
  }
}
