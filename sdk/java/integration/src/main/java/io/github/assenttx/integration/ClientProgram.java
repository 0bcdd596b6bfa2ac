package io.github.assenttx.integration;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.mapping;
import static java.util.stream.Collectors.toList;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Json;
import io.github.assenttx.Lock;
import io.github.assenttx.Operation;
import io.github.assenttx.OutcomeUnknownException;
import io.github.assenttx.RejectedException;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.ResultsOmittedException;
import io.github.assenttx.Transaction;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.function.Function;

/** Serves the requests of {@code assent conformance client}. */
record ClientProgram(Database database, Effects effects) {
  private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);

  void serve() throws IOException {
    OUT.println("{\"features\":[\"submit\",\"run\",\"get\",\"labels\",\"order\",\"big_integers\",\"own\",\"join\","
        + "\"join_steps\",\"calls\",\"bounded_pool\",\"idempotency_keys\",\"bounded_retries\",\"cancel\",\"stop_on_abort\","
        + "\"codes\",\"positions\",\"named_branches\",\"results\"]}");
    Map<Integer, Thread> running = new ConcurrentHashMap<>();
    BufferedReader in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      JsonNode request = Effects.MAPPER.readTree(line);
      if (request.has("cancel")) {
        Optional.ofNullable(running.get(request.get("cancel").asInt())).ifPresent(Thread::interrupt);
        continue;
      }
      int n = request.get("n").asInt();
      Thread call = new Thread(() -> {
        OUT.println(respond(request));
        running.remove(n);
      });
      running.put(n, call);
      call.start();
    }
  }

  private String respond(JsonNode request) {
    ObjectNode response = Effects.MAPPER.createObjectNode().put("n", request.get("n").asInt()).put("outcome", "committed");
    try {
      perform(request, response);
    } catch (AbortedException e) {
      response.put("outcome", "aborted").put("id", e.id()).put("reason", e.reason()).put("code", e.code()).put("service", e.service());
      response.put("position", e.position());
    } catch (RejectedException e) {
      response.put("outcome", "rejected").put("reason", e.reason()).put("message", e.getMessage());
    } catch (ReplayedException e) {
      response.put("outcome", "replayed").put("id", e.transaction().id());
    } catch (OutcomeUnknownException e) {
      response.put("outcome", "unknown").put("id", e.id()).put("message", e.getMessage());
    } catch (Exception e) {
      response.put("outcome", "thrown").put("message", e.toString());
    }
    return response.toString();
  }

  private void perform(JsonNode request, ObjectNode response) throws Exception {
    Assent.Builder builder = Assent.builder().token(request.get("token").asText())
        .endpoints(each(request.get("endpoints"), JsonNode::asText).toArray(String[]::new));
    if (request.has("own")) {
      builder.own(request.at("/own/service").asText(), database);
    }
    Assent assent = builder.build();
    if (request.has("submit")) {
      List<Operation> operations = each(request.at("/submit/operations"), ClientProgram::operation);
      Transaction transaction = assent.submit(options(request), operations);
      response.put("id", transaction.id());
      if (request.at("/submit/read").asBoolean()) {
        read(transaction, operations.size(), response);
      }
    } else if (request.has("get")) {
      response.put("outcome", "ok").put("state", assent.get(request.get("get").asText()).state());
    } else if (request.has("rollback")) {
      response.put("outcome", "ok").put("state", assent.rollback(request.get("rollback").asText()).state());
    } else if (request.has("join")) {
      Map<String, String> headers = Map.of(Tx.HEADER, request.get("join").asText(), Tx.CALL_HEADER, request.path("call").asText(""));
      assent.join(headers::get, options(request), tx -> steps(tx, request));
      response.put("outcome", "ok");
    } else {
      response.set("results", assent.call(options(request), tx -> {
        response.put("id", tx.id()).put("tries", response.path("tries").asInt() + 1);
        return steps(tx, request);
      }));
    }
  }

  private static void read(Transaction transaction, int count, ObjectNode response) throws Exception {
    try {
      ArrayNode results = Effects.MAPPER.createArrayNode();
      for (Transaction.Branch branch : transaction.branches().subList(0, count)) {
        results.add(Effects.MAPPER.readTree(branch.results().isEmpty() ? "null" : branch.results().getFirst().toString()));
      }
      response.set("results", results);
    } catch (ResultsOmittedException e) {
      response.put("omitted", true);
    }
  }

  private static TxOptions options(JsonNode request) {
    TxOptions options = TxOptions.locking(locks(request.path("own"))).deadline(Duration.ofMillis(request.get("deadline_ms").asLong()));
    if (request.at("/own/named").asBoolean()) {
      options = options.lockAtBegin();
    }
    if (request.path("submit").has("id")) {
      options = options.id(request.at("/submit/id").asText());
    }
    if (request.has("timeout_ms")) {
      options = options.timeout(Duration.ofMillis(request.get("timeout_ms").asLong()));
    }
    if (request.has("idle_timeout_ms")) {
      options = options.idleTimeout(Duration.ofMillis(request.get("idle_timeout_ms").asLong()));
    }
    if (request.has("idempotency_key")) {
      options = options.idempotencyKey(request.get("idempotency_key").asText());
    }
    if (request.has("tries")) {
      options = options.tries(request.get("tries").asInt());
    }
    for (Map.Entry<String, JsonNode> label : request.path("labels").properties()) {
      options = options.label(label.getKey(), label.getValue().asText());
    }
    return options;
  }

  private ArrayNode steps(Tx tx, JsonNode request) throws Exception {
    ArrayNode results = Effects.MAPPER.createArrayNode();
    for (JsonNode step : request.path("run")) {
      try {
        results.add(Effects.MAPPER.readTree(String.valueOf(take(tx, step))));
      } catch (Exception e) {
        if (!step.path("catch").asBoolean()) {
          throw e;
        }
        results.addNull();
      }
    }
    return results;
  }

  private Json take(Tx tx, JsonNode step) throws Exception {
    if (step.has("now")) {
      JsonNode op = step.get("now");
      return tx.now(op.get("service").asText(), payload(op), Json.class, locks(op));
    } else if (step.has("act")) {
      JsonNode op = step.get("act");
      return tx.act(op.get("service").asText(), op.get("action").asText(), payload(op), Json.class, locks(op));
    } else if (step.has("defer")) {
      tx.add(operation(step.get("defer")));
    } else if (step.has("after_commit")) {
      tx.add(operation(step.get("after_commit")).afterCommit());
    } else if (step.has("lock")) {
      tx.lock(each(step.get("lock"), Function.identity()).stream()
          .collect(groupingBy(lock -> lock.get("service").asText(), mapping(ClientProgram::lock, toList()))));
    } else if (step.has("wait")) {
      tx.interruptOnAbort();
      new CountDownLatch(1).await();
    } else if (step.path("own").has("sql")) {
      Postgres.update(tx.db(), step.at("/own/sql").asText());
    } else if (step.has("own")) {
      effects.perform(tx.db(), Json.parse(step.get("own").toString()));
    } else if (step.has("throw")) {
      throw new IOException(step.get("throw").asText());
    }
    Thread.sleep(step.path("sleep_ms").asLong());
    return null;
  }

  private static Operation operation(JsonNode op) {
    String service = op.get("service").asText();
    Operation operation = op.has("action") ? Operation.action(service, op.get("action").asText(), payload(op), locks(op))
        : Operation.of(service, payload(op), locks(op));
    return op.has("order") ? operation.inOrder(op.get("order").asText()) : operation;
  }

  private static Json payload(JsonNode op) {
    return Json.parse(op.get("payload").toString());
  }

  private static Lock[] locks(JsonNode holder) {
    return each(holder.path("locks"), ClientProgram::lock).toArray(Lock[]::new);
  }

  private static Lock lock(JsonNode lock) {
    return new Lock(lock.get("key").asText(), Lock.Mode.valueOf(lock.path("mode").asText("exclusive").toUpperCase(Locale.ROOT)));
  }

  private static <T> List<T> each(JsonNode array, Function<JsonNode, T> convert) {
    List<T> list = new ArrayList<>();
    array.forEach(element -> list.add(convert.apply(element)));
    return list;
  }
}
