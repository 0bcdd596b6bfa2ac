package io.github.assenttx;

import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/** Reports one local commit to a {@link Recorder}. */
final class RecordingDecider implements Decider {
  private final Recorder recorder;
  private final Payloads payloads;
  private final String service;
  private final String id;
  private Recorder.@Nullable Submission submission;
  private Json prepared = Json.NULL;

  RecordingDecider(Recorder recorder, Payloads payloads, String service, String id) {
    this.recorder = recorder;
    this.payloads = payloads;
    this.service = service;
    this.id = id;
  }

  @Override
  public Json submit(TxOptions options, List<Operation> operations, boolean orderLater, Deadline deadline) {
    List<Operation> encoded = operations.stream().map(operation -> operation.withEncodedPayload(payloads)).toList();
    submission = new Recorder.Submission(service, encoded, options.idempotencyKey, options.labels);
    prepared = recorder.prepare(id, submission, payloads);
    return prepared;
  }

  @Override
  public void order(Deadline deadline) {}

  @Override
  public void release() {}

  @Override
  public Transaction check(boolean succeeded, Deadline deadline) {
    return succeeded ? recorder.commit(Objects.requireNonNull(submission), prepared)
        : Transaction.of(Json.object("id", id, "state", "aborted"));
  }
}
