package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/** Compares a service's unfinished actions and messages with its handlers. */
final class PendingCheck {
  private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(30);
  /** In the order in which a transaction passes them, so that one that moves on during the check is still listed. */
  private static final List<String> STATES = List.of("active", "preparing", "in_doubt", "outbox");

  private final Participant.Definition service;
  private final Session session;
  private final Set<String> seen = new HashSet<>();
  private final List<String> problems = new ArrayList<>();

  PendingCheck(Participant.Definition service, Session session) {
    this.service = service;
    this.session = session;
  }

  List<String> run() {
    try {
      for (String state : STATES) {
        String token = "";
        do {
          String query = "?service=" + service.name() + "&state=" + state + "&page_size=1000&page_token=" + URLEncoder.encode(token, UTF_8);
          Json page = session.call("GET", "/v1/transactions" + query, null, Deadline.after(REQUEST_TIMEOUT), Json::isObject);
          for (Json listed : page.get("transactions").elements()) {
            checkTransaction(listed.get("id").string());
          }
          token = page.get("next_page_token").string();
        } while (!token.isEmpty());
      }
    } catch (NoResponseException e) {
      throw new AssentException("cannot read the pending work of " + service.name() + ": " + e.getMessage(), null);
    }
    return List.copyOf(problems);
  }

  private void checkTransaction(String id) throws NoResponseException {
    Json view;
    try {
      view = session.view(id, Deadline.after(REQUEST_TIMEOUT));
    } catch (RejectedException e) {
      if (Set.of("NOT_FOUND", "ID_EXPIRED").contains(e.reason())) { // it has ended since it was listed
        return;
      }
      throw e;
    }
    for (Json branch : view.get("branches").elements()) {
      String key = id + "/" + branch.get("id").string();
      String problem = branch.get("service").string().equals(service.name()) ? problem(key, view, branch) : null;
      if (problem != null && seen.add(key)) {
        problems.add(key + ": " + problem);
      }
    }
  }

  private @Nullable String problem(String key, Json view, Json branch) {
    boolean message = branch.get("when").string().equals("after_commit");
    if (branch.get("action").isNull() || !isPending(view.get("state").string(), branch, message)) {
      return null;
    }
    List<Json> payloads = branch.get("payloads").elements();
    if (payloads.isEmpty()) {
      if (branch.get("results_omitted").isTrue()) {
        throw new AssentException("cannot read the payload of " + key + ": checking pending work needs the role read-data", null);
      }
      return null;
    }
    String action = branch.get("action").string();
    String subject = (message ? "the message " : "the undo of ") + action;
    if (!(message ? service.actions() : service.undos()).containsKey(action)) {
      return "this version lacks " + subject;
    }
    Fit fit = message ? service.fitAction(action, payloads.getFirst(), false) : service.fitUndo(action, payloads.getFirst());
    if (fit.fault() != null) {
      throw fit.fault();
    }
    return fit.isMisfit() ? subject + ": " + fit.problem() : null;
  }

  /** An action is never undone once its transaction has committed, and a message is never sent once that has aborted. */
  private static boolean isPending(String state, Json branch, boolean message) {
    if (message) {
      return !Transaction.isAborted(state) && !Set.of("done", "dropped").contains(branch.get("state").string());
    }
    return branch.get("when").string().equals("before_commit") && !state.startsWith("commit")
        && !Set.of("undone", "refused", "not_contacted").contains(branch.get("state").string());
  }
}
