# promtool test rules alerts_test.yaml
# Samples are a minute apart. Cluster a has the problem. Cluster b comes close, and must not alert.
# The first cases stand for all generated rules. A test in internal/node/findings compares each of those with the status.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a finding keeps its delay while the nodes restart in turn; in b it ends too soon
    interval: 1m
    input_series:
      - {series: 'assent_finding{cluster="a", instance="a1", kind="message_failing", severity="warning", service="bank"}', values: 1x1 stale 1x3 stale}
      - {series: 'assent_finding{cluster="a", instance="a2", kind="message_failing", severity="warning", service="bank"}', values: 1x3 stale _ 1 stale}
      - {series: 'assent_finding{cluster="b", instance="b1", kind="message_failing", severity="warning", service="bank"}', values: 1x3 stale}
    alert_rule_test:
      - {alertname: AssentMessageFailing, eval_time: 4m, exp_alerts: []}
      - alertname: AssentMessageFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: a, finding: message_failing, severity: warning, service: bank}
            exp_annotations:
              summary: "A message to bank keeps failing"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmessagefailing
      - {alertname: AssentMessageFailing, eval_time: 14m, exp_alerts: []}

  - name: the findings of a node that is cut off count only while no node sees the whole cluster
    interval: 1m
    input_series:
      - {series: 'assent_finding{cluster="a", instance="a1", kind="message_failing", severity="warning", service="bank"}', values: 1x14}
      - {series: 'assent_findings_complete{cluster="a", instance="a1"}', values: 0x14}
      - {series: 'assent_findings_complete{cluster="a", instance="a2"}', values: 0x6 1x7}
      - {series: 'assent_findings_complete{cluster="b", instance="b1"}', values: 1x14}
    alert_rule_test:
      - alertname: AssentMessageFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {cluster: a, finding: message_failing, severity: warning, service: bank}
            exp_annotations:
              summary: "A message to bank keeps failing"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmessagefailing
      - {alertname: AssentMessageFailing, eval_time: 14m, exp_alerts: []}

  - name: a new leader needs a while to see a service fail again, and the alert stays critical
    interval: 1m
    input_series:
      - {series: 'assent_finding{cluster="a", instance="a1", kind="service_silent", severity="critical", service="bank"}', values: 1x2 stale _ 1x1 stale}
      - {series: 'assent_finding{cluster="a", instance="a1", kind="service_silent", severity="warning", service="bank"}', values: _x4 1 stale}
      - {series: 'assent_findings_complete{cluster="a", instance="a1"}', values: 1x9}
      - {series: 'assent_findings_complete{cluster="a", instance="a2"}', values: 1 stale} # a node that stays down must not hold the alert
    alert_rule_test:
      - alertname: AssentServiceSilent
        eval_time: 3m
        exp_alerts: &silent
          - exp_labels: {cluster: a, finding: service_silent, severity: critical, service: bank}
            exp_annotations:
              summary: "Calls to bank are failing"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicesilent
      - {alertname: AssentServiceSilent, eval_time: 4m, exp_alerts: *silent}
      - {alertname: AssentServiceSilent, eval_time: 5m, exp_alerts: *silent}
      - {alertname: AssentServiceSilent, eval_time: 9m, exp_alerts: []}

  - name: a new leader reports a failing instance only after three minutes
    interval: 1m
    input_series:
      - {series: 'assent_finding{cluster="a", instance="a1", kind="instance_failing", severity="warning", service="bank"}', values: 1x5 stale _x3 1}
    alert_rule_test:
      - alertname: AssentInstanceFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: a, finding: instance_failing, severity: warning, service: bank}
            exp_annotations:
              summary: "An instance of bank keeps failing"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentinstancefailing

  - name: the only node is down, and then starts without a diagnosis; its findings stay until it has a complete one
    interval: 1m
    input_series:
      - {series: 'assent_finding{cluster="a", instance="a1", kind="hazard", severity="critical", service="bank"}', values: 1x1 stale}
      - {series: 'assent_finding{cluster="a", instance="a1", kind="history_failed", severity="warning"}', values: 1x1 stale}
      - {series: 'assent_finding{cluster="a", instance="a1", kind="incomplete", severity="warning"}', values: _ 1 stale}
      - {series: 'assent_findings_complete{cluster="a", instance="a1"}', values: 1 0 stale _x7 0 1x2}
    alert_rule_test:
      - alertname: AssentHistoryFailed
        eval_time: 3m
        exp_alerts:
          - exp_labels: {cluster: a, instance: a1, finding: history_failed, severity: warning}
            exp_annotations:
              summary: "a1 cannot write its history, or found it damaged"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assenthistoryfailed
      - alertname: AssentHazardOpen
        eval_time: 9m
        exp_alerts: &hazard
          - exp_labels: {cluster: a, finding: hazard, severity: critical}
            exp_annotations:
              summary: "A transaction has a hazard, or was settled manually, and is not resolved yet"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assenthazardopen
      - {alertname: AssentHazardOpen, eval_time: 12m, exp_alerts: *hazard}
      - {alertname: AssentHazardOpen, eval_time: 13m, exp_alerts: []}
      - {alertname: AssentFindingsIncomplete, eval_time: 10m, exp_alerts: []}

  - name: the findings of a cluster that is gone do not stay forever
    interval: 1m
    input_series:
      - {series: 'assent_finding{cluster="a", instance="a1", kind="hazard", severity="critical", service="bank"}', values: 1 stale}
      - {series: 'assent_findings_complete{cluster="a", instance="a1"}', values: 1 stale}
    alert_rule_test:
      - {alertname: AssentHazardOpen, eval_time: 59m, exp_alerts: *hazard}
      - {alertname: AssentHazardOpen, eval_time: 63m, exp_alerts: []}

  - name: a warning lasts until its critical alert replaces it
    interval: 1m
    input_series:
      - {series: 'assent_finding{cluster="a", instance="a1", kind="check_failing", severity="warning", service="bank"}', values: 1x5 stale}
      - {series: 'assent_finding{cluster="a", instance="a1", kind="check_failing", severity="critical", service="bank"}', values: _x6 1x3}
    alert_rule_test:
      - alertname: AssentCheckFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {cluster: a, finding: check_failing, severity: warning, service: bank}
            exp_annotations:
              summary: "A check at bank keeps failing"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcheckfailing
      - alertname: AssentCheckFailing
        eval_time: 9m
        exp_alerts:
          - exp_labels: {cluster: a, finding: check_failing, severity: critical, service: bank}
            exp_annotations:
              summary: "A check at bank keeps failing"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcheckfailing

  - name: a finding that alternates between two severities alerts at the lower one
    interval: 1m
    input_series:
      - {series: 'assent_finding{cluster="a", instance="a1", kind="check_failing", severity="warning", service="bank"}', values: 1 stale 1 stale 1 stale}
      - {series: 'assent_finding{cluster="a", instance="a1", kind="check_failing", severity="critical", service="bank"}', values: _ 1 stale 1 stale 1}
    alert_rule_test:
      - alertname: AssentCheckFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: a, finding: check_failing, severity: warning, service: bank}
            exp_annotations:
              summary: "A check at bank keeps failing"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcheckfailing

  - name: a node that is cut off still reports on itself
    interval: 1m
    input_series:
      - {series: 'assent_finding{cluster="a", instance="a1", kind="node_impaired", severity="warning"}', values: 1x1}
      - {series: 'assent_findings_complete{cluster="a", instance="a1"}', values: 0x1}
      - {series: 'assent_findings_complete{cluster="a", instance="a2"}', values: 1x1}
    alert_rule_test:
      - alertname: AssentNodeImpaired
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, instance: a1, finding: node_impaired, severity: warning}
            exp_annotations:
              summary: "a1 is cut off from services or from other nodes"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodeimpaired

  - name: one node is not upgraded
    interval: 1m
    input_series:
      - {series: 'assent_shards{cluster="a", instance="a1"}', values: 1x30}
      - {series: 'assent_shards{cluster="a", instance="a2"}', values: 1x30}
      - {series: 'assent_findings_complete{cluster="a", instance="a2"}', values: 1x30}
    alert_rule_test:
      - {alertname: AssentFindingsIncomplete, eval_time: 29m, exp_alerts: []}
      - alertname: AssentFindingsIncomplete
        eval_time: 30m
        exp_alerts:
          - exp_labels: {cluster: a, instance: a1, finding: incomplete, cause: old_release, severity: warning}
            exp_annotations:
              summary: "a1 runs a release that is too old for these rules"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfindingsincomplete

  - name: a broken operations file alerts once, although both its agent and the nodes report it
    interval: 1m
    input_series:
      - {series: 'assent_agent_operations_file_valid{cluster="a", job="agents", instance="pod", service="bank"}', values: 0x1}
      - {series: 'assent_finding{cluster="a", instance="a1", kind="file_unusable", severity="warning", service="bank"}', values: 1x1}
      - {series: 'assent_finding{cluster="b", instance="b1", kind="file_unusable", severity="warning", service="bank"}', values: _x10 1x1 stale}
    alert_rule_test:
      - alertname: AssentFileUnusable # in b, only the nodes report it, and a new leader has not heard of it yet
        eval_time: 13m
        exp_alerts:
          - exp_labels: {cluster: b, service: bank, flag: --operations, finding: file_unusable, severity: warning}
            exp_annotations:
              summary: "The agent of bank cannot load its operations file"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileunusable
      - alertname: AssentFileUnusable
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, job: agents, instance: pod, service: bank, flag: --operations, finding: file_unusable, severity: warning}
            exp_annotations:
              summary: "The agent of bank on pod cannot load its operations file"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileunusable

  - name: a shard has no leader; in b one node is cut off, in c the leader is not scraped
    interval: 1m
    input_series:
      - {series: 'assent_shards{cluster="a", instance="a1"}', values: 2x3}
      - {series: 'assent_shards_leading{cluster="a", instance="a1"}', values: 2 1 1 2}
      - {series: 'assent_shards_without_leader{cluster="a", instance="a1"}', values: 0 1 1 0}
      - {series: 'assent_shards{cluster="b", instance="b1"}', values: 2x3}
      - {series: 'assent_shards_leading{cluster="b", instance="b1"}', values: 2x3}
      - {series: 'assent_shards_without_leader{cluster="b", instance="b2"}', values: 2x3}
      - {series: 'assent_shards{cluster="c", instance="c1"}', values: 2x3}
      - {series: 'assent_shards_leading{cluster="c", instance="c1"}', values: 0x3}
      - {series: 'assent_shards_without_leader{cluster="c", instance="c1"}', values: 0x3}
    alert_rule_test:
      - {alertname: AssentShardWithoutLeader, eval_time: 1m, exp_alerts: []}
      - alertname: AssentShardWithoutLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {cluster: a, finding: no_leader, severity: critical}
            exp_annotations:
              summary: "A shard has no leader, so its transactions are blocked"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentshardwithoutleader
      - {alertname: AssentShardWithoutLeader, eval_time: 3m, exp_alerts: []}

  - name: a node is down; b only restarts one, and c is not Assent
    interval: 1m
    input_series:
      - {series: 'up{cluster="a", instance="a1", job="assent"}', values: 1x5}
      - {series: 'up{cluster="a", instance="a2", job="assent"}', values: 1 0x3 1}
      - {series: 'assent_members{cluster="a", instance="a1", state="down", job="assent"}', values: 0 1x3 0}
      - {series: 'up{cluster="b", instance="b1", job="assent"}', values: 1x3 0 1}
      - {series: 'up{cluster="c", instance="c1", job="other"}', values: 0x5}
    alert_rule_test:
      - {alertname: AssentNodeDown, eval_time: 3m, exp_alerts: []}
      - alertname: AssentNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {cluster: a, finding: node_down, severity: warning, job: assent, instance: a2}
            exp_annotations:
              summary: "a2 is not responding"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodedown
      - {alertname: AssentNodeDown, eval_time: 5m, exp_alerts: []}

  - name: Prometheus reaches every node, but the nodes report one as down
    interval: 1m
    input_series:
      - {series: 'up{cluster="a", instance="a1", job="assent"}', values: 1x4}
      - {series: 'assent_members{cluster="a", instance="a1", state="down", job="assent"}', values: 1x3 0}
      - {series: 'assent_members{cluster="b", instance="b1", state="up", job="assent"}', values: 3x4}
    alert_rule_test:
      - alertname: AssentNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {cluster: a, finding: node_down, severity: warning, job: assent}
            exp_annotations:
              summary: "Some nodes cannot reach each other"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodedown
      - {alertname: AssentNodeDown, eval_time: 4m, exp_alerts: []}

  - name: all nodes are down
    interval: 1m
    input_series:
      - {series: 'up{cluster="a", instance="a1", job="assent"}', values: 0 0 1}
      - {series: 'up{cluster="a", instance="a2", job="assent"}', values: 0x2}
      - {series: 'up{cluster="b", instance="b1", job="assent"}', values: 1x2}
    alert_rule_test:
      - {alertname: AssentNodeDown, eval_time: 0m, exp_alerts: []}
      - alertname: AssentNodeDown
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, finding: node_down, severity: critical, job: assent}
            exp_annotations:
              summary: "No node is responding"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodedown
      - {alertname: AssentNodeDown, eval_time: 2m, exp_alerts: []}

  - name: all targets vanish from a job with any name; b replaces its only target
    interval: 1m
    input_series:
      - {series: 'assent_shards{cluster="a", instance="a1", job="pods"}', values: 1 stale}
      - {series: 'assent_shards{cluster="a", instance="a2", job="pods"}', values: 1 1 stale _x8 1}
      - {series: 'assent_shards{cluster="b", instance="b1", job="pods"}', values: 1 stale}
      - {series: 'assent_shards{cluster="b", instance="b2", job="pods"}', values: _ _ 1x9}
    alert_rule_test:
      - {alertname: AssentNodeDown, eval_time: 2m, exp_alerts: []}
      - alertname: AssentNodeDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: a, finding: node_down, severity: critical, job: pods}
            exp_annotations:
              summary: "No node is responding"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodedown
      - {alertname: AssentNodeDown, eval_time: 11m, exp_alerts: []}

  - name: a log is slow and busy, or very slow
    interval: 1m
    input_series:
      - {series: 'assent_append_seconds_bucket{cluster="a", instance="a1", le="0.128"}', values: 0x8}
      - {series: 'assent_append_seconds_bucket{cluster="a", instance="a1", le="0.256"}', values: 0+600x8}
      - {series: 'assent_append_seconds_bucket{cluster="a", instance="a1", le="+Inf"}', values: 0+600x8}
      - {series: 'assent_append_seconds_count{cluster="a", instance="a1"}', values: 0+600x8}
      - {series: 'assent_append_seconds_sum{cluster="a", instance="a1"}', values: 0+120x8}
      - {series: 'assent_append_seconds_bucket{cluster="a", instance="a2", le="1.024"}', values: 0x8}
      - {series: 'assent_append_seconds_bucket{cluster="a", instance="a2", le="2.048"}', values: 0+20x8}
      - {series: 'assent_append_seconds_bucket{cluster="a", instance="a2", le="+Inf"}', values: 0+20x8}
      - {series: 'assent_append_seconds_count{cluster="a", instance="a2"}', values: 0+20x8}
      - {series: 'assent_append_seconds_sum{cluster="a", instance="a2"}', values: 0+30x8}
      # Too slow to complete 100 writes a minute.
      - {series: 'assent_append_seconds_bucket{cluster="a", instance="a3", le="0.256"}', values: 0x8}
      - {series: 'assent_append_seconds_bucket{cluster="a", instance="a3", le="0.512"}', values: 0+60x8}
      - {series: 'assent_append_seconds_bucket{cluster="a", instance="a3", le="+Inf"}', values: 0+60x8}
      - {series: 'assent_append_seconds_count{cluster="a", instance="a3"}', values: 0+60x8}
      - {series: 'assent_append_seconds_sum{cluster="a", instance="a3"}', values: 0+27x8}
      - {series: 'assent_append_seconds_bucket{cluster="b", instance="b1", le="0.032"}', values: 0x8}
      - {series: 'assent_append_seconds_bucket{cluster="b", instance="b1", le="0.064"}', values: 0+600x8}
      - {series: 'assent_append_seconds_bucket{cluster="b", instance="b1", le="+Inf"}', values: 0+600x8}
      - {series: 'assent_append_seconds_count{cluster="b", instance="b1"}', values: 0+600x8}
      - {series: 'assent_append_seconds_sum{cluster="b", instance="b1"}', values: 0+30x8}
      - {series: 'assent_append_seconds_bucket{cluster="b", instance="b2", le="0.128"}', values: 0x8}
      - {series: 'assent_append_seconds_bucket{cluster="b", instance="b2", le="0.256"}', values: 0+20x8}
      - {series: 'assent_append_seconds_bucket{cluster="b", instance="b2", le="+Inf"}', values: 0+20x8}
      - {series: 'assent_append_seconds_count{cluster="b", instance="b2"}', values: 0+20x8}
      - {series: 'assent_append_seconds_sum{cluster="b", instance="b2"}', values: 0+4x8}
    alert_rule_test:
      - {alertname: AssentLogSlow, eval_time: 4m, exp_alerts: []}
      - alertname: AssentLogSlow
        eval_time: 8m
        exp_alerts:
          - exp_labels: {cluster: a, finding: log_slow, severity: warning, instance: a1}
            exp_annotations:
              summary: "a1 is slow to write its log"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentlogslow
          - exp_labels: {cluster: a, finding: log_slow, severity: warning, instance: a2}
            exp_annotations:
              summary: "a2 is slow to write its log"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentlogslow
          - exp_labels: {cluster: a, finding: log_slow, severity: warning, instance: a3}
            exp_annotations:
              summary: "a3 is slow to write its log"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentlogslow

  - name: clocks are wrong
    interval: 1m
    input_series:
      - {series: 'assent_clock_timestamp_seconds{cluster="a", instance="a1"}', values: 0+60x4}
      - {series: 'assent_clock_timestamp_seconds{cluster="a", instance="a2"}', values: 60+60x3 240}
      # These clocks agree with each other but not with Prometheus, and one has only an old sample.
      - {series: 'assent_clock_timestamp_seconds{cluster="b", instance="b1"}', values: 900+60x4}
      - {series: 'assent_clock_timestamp_seconds{cluster="b", instance="b2"}', values: 900 _x4}
      - {series: 'assent_current_ids_expired_seconds{cluster="b", instance="b1"}', values: 0x4}
      - {series: 'assent_current_ids_expired_seconds{cluster="c", instance="c1"}', values: 240-60x4}
    alert_rule_test:
      - {alertname: AssentClockWrong, eval_time: 1m, exp_alerts: []}
      - alertname: AssentClockWrong
        eval_time: 3m
        exp_alerts:
          - exp_labels: {cluster: a, finding: clock_wrong, severity: warning}
            exp_annotations:
              summary: "The nodes' clocks differ, or a shard rejects ids with the current time"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentclockwrong
          - exp_labels: {cluster: c, finding: clock_wrong, severity: warning}
            exp_annotations:
              summary: "The nodes' clocks differ, or a shard rejects ids with the current time"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentclockwrong
      - {alertname: AssentClockWrong, eval_time: 4m, exp_alerts: []}

  - name: a disk is nearly too full for idempotency keys
    interval: 1m
    input_series:
      - {series: 'assent_disk_free_bytes{cluster="a", instance="a1"}', values: 5120x3}
      - {series: 'assent_disk_min_free_bytes{cluster="a", instance="a1"}', values: 2048x3}
      - {series: 'assent_idempotency_min_free_bytes{cluster="a", instance="a1"}', values: 4096x3}
    alert_rule_test:
      - alertname: AssentDiskLow
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, finding: disk_low, severity: warning, instance: a1}
            exp_annotations:
              summary: "a1 has 5kiB of disk space left"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentdisklow

  - name: a disk fills up
    interval: 1m
    input_series:
      - {series: 'assent_disk_free_bytes{cluster="a", instance="a1"}', values: 3072 3072 1024 4096}
      - {series: 'assent_disk_min_free_bytes{cluster="a", instance="a1"}', values: 2048x3}
      - {series: 'assent_disk_free_bytes{cluster="b", instance="b1"}', values: 4096x3}
      - {series: 'assent_disk_min_free_bytes{cluster="b", instance="b1"}', values: 2048x3}
    alert_rule_test:
      - alertname: AssentDiskLow
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, finding: disk_low, severity: warning, instance: a1}
            exp_annotations:
              summary: "a1 has 3kiB of disk space left"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentdisklow
      - alertname: AssentDiskLow
        eval_time: 2m
        exp_alerts:
          - exp_labels: {cluster: a, finding: disk_low, severity: warning, instance: a1}
            exp_annotations:
              summary: "a1 has 1kiB of disk space left"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentdisklow
          - exp_labels: {cluster: a, finding: disk_low, severity: critical, instance: a1}
            exp_annotations:
              summary: "a1 is rejecting new transactions because its disk is almost full"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentdisklow
      - {alertname: AssentDiskLow, eval_time: 3m, exp_alerts: []}

  - name: memory fills with a backlog, with outcomes, and outside the budget
    interval: 1m
    input_series:
      - {series: 'assent_memory_used_bytes{cluster="a", instance="a1", kind="outbox"}', values: 50 50 65 65 0}
      - {series: 'assent_memory_used_bytes{cluster="a", instance="a1", kind="open"}', values: 10x4}
      - {series: 'assent_memory_budget_bytes{cluster="a", instance="a1"}', values: 100x4}
      - {series: 'assent_memory_used_bytes{cluster="b", instance="b1", kind="retained"}', values: 75 75 99 99 75}
      - {series: 'assent_memory_budget_bytes{cluster="b", instance="b1"}', values: 100x4}
      - {series: 'process_resident_memory_bytes{cluster="c", instance="c1"}', values: 80 80 97 97 80}
      - {series: 'assent_memory_limit_bytes{cluster="c", instance="c1"}', values: 100x4}
    alert_rule_test:
      - alertname: AssentMemoryLow
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, finding: memory_low, severity: warning, instance: a1}
            exp_annotations:
              summary: "Unfinished work holds 60% of the memory budget of a1"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmemorylow
      - alertname: AssentMemoryLow
        eval_time: 3m
        exp_alerts:
          - exp_labels: {cluster: a, finding: memory_low, severity: warning, instance: a1}
            exp_annotations:
              summary: "Unfinished work holds 75% of the memory budget of a1"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmemorylow
          - exp_labels: {cluster: a, finding: memory_low, severity: critical, instance: a1}
            exp_annotations:
              summary: "a1 is running out of memory"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmemorylow
          - exp_labels: {cluster: b, finding: memory_low, severity: critical, instance: b1}
            exp_annotations:
              summary: "b1 is running out of memory"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmemorylow
          - exp_labels: {cluster: c, finding: memory_low, severity: critical, instance: c1}
            exp_annotations:
              summary: "c1 is running out of memory"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmemorylow
      - {alertname: AssentMemoryLow, eval_time: 4m, exp_alerts: []}

  - name: a certificate is about to expire, and is renewed
    interval: 1m
    input_series:
      - {series: 'assent_certificate_expiry_timestamp_seconds{cluster="a", instance="a1", use="api"}', values: 1209600 1209600 172800 9999999}
    alert_rule_test:
      - {alertname: AssentCertificateExpires, eval_time: 0m, exp_alerts: []}
      - alertname: AssentCertificateExpires
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, finding: certificate_expires, severity: warning, instance: a1, use: api}
            exp_annotations:
              summary: "The api certificate in use at a1 is valid for less than 14 more days"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcertificateexpires
      - alertname: AssentCertificateExpires
        eval_time: 2m
        exp_alerts:
          - exp_labels: {cluster: a, finding: certificate_expires, severity: warning, instance: a1, use: api}
            exp_annotations:
              summary: "The api certificate in use at a1 is valid for less than 14 more days"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcertificateexpires
          - exp_labels: {cluster: a, finding: certificate_expires, severity: critical, instance: a1, use: api}
            exp_annotations:
              summary: "The api certificate in use at a1 is valid for less than 2 more days"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcertificateexpires
      - {alertname: AssentCertificateExpires, eval_time: 3m, exp_alerts: []}

  - name: certificates for 24 hours are fresh, and then one has 5 hours left
    interval: 1m
    input_series:
      - {series: 'assent_certificate_expiry_timestamp_seconds{cluster="a", instance="a1", use="api"}', values: 86400 18060}
      - {series: 'assent_certificate_notice_seconds{cluster="a", instance="a1", use="api"}', values: 21600 21600}
      - {series: 'assent_agent_certificate_expiry_timestamp_seconds{cluster="a", instance="b1", use="dsn"}', values: 86400 86400}
      - {series: 'assent_agent_certificate_notice_seconds{cluster="a", instance="b1", use="dsn"}', values: 21600 21600}
    alert_rule_test:
      - {alertname: AssentCertificateExpires, eval_time: 0m, exp_alerts: []}
      - alertname: AssentCertificateExpires
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, finding: certificate_expires, severity: warning, instance: a1, use: api}
            exp_annotations:
              summary: "The api certificate in use at a1 is valid for less than 14 more days"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcertificateexpires
          - exp_labels: {cluster: a, finding: certificate_expires, severity: critical, instance: a1, use: api}
            exp_annotations:
              summary: "The api certificate in use at a1 is valid for less than 2 more days"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcertificateexpires

  - name: a file is half written for a moment, and later broken for longer
    interval: 1m
    input_series:
      - {series: 'assent_file_unusable{cluster="a", instance="a1", flag="--identities"}', values: 1 0 1 1 0}
    alert_rule_test:
      - {alertname: AssentFileUnusable, eval_time: 1m, exp_alerts: []}
      - alertname: AssentFileUnusable
        eval_time: 3m
        exp_alerts:
          - exp_labels: {cluster: a, finding: file_unusable, severity: warning, instance: a1, flag: --identities}
            exp_annotations:
              summary: "The --identities file on a1 is unusable"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileunusable
      - {alertname: AssentFileUnusable, eval_time: 4m, exp_alerts: []}

  - name: an issuer is down
    interval: 1m
    input_series:
      - {series: 'assent_file_unusable{cluster="a", instance="a1", flag="--identities (issuers)"}', values: 1 1}
    alert_rule_test:
      - alertname: AssentFileUnusable
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, finding: file_unusable, severity: warning, instance: a1, flag: --identities (issuers)}
            exp_annotations:
              summary: "a1 cannot fetch the keys of a JWT issuer"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileunusable

  - name: an operations file is broken
    interval: 1m
    input_series:
      - {series: 'assent_agent_operations_file_valid{cluster="a", instance="a1", service="bank"}', values: 1 0 0}
    alert_rule_test:
      - {alertname: AssentFileUnusable, eval_time: 1m, exp_alerts: []}
      - alertname: AssentFileUnusable
        eval_time: 2m
        exp_alerts:
          - exp_labels: {cluster: a, finding: file_unusable, severity: warning, instance: a1, service: bank, flag: --operations}
            exp_annotations:
              summary: "The agent of bank on a1 cannot load its operations file"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileunusable

  - name: a data directory is deleted
    interval: 1m
    input_series:
      - {series: 'assent_data_directory_gone{cluster="a", instance="a1"}', values: 0 1}
    alert_rule_test:
      - {alertname: AssentFileUnusable, eval_time: 0m, exp_alerts: []}
      - alertname: AssentFileUnusable
        eval_time: 1m
        exp_alerts:
          - exp_labels: {cluster: a, finding: file_unusable, severity: critical, instance: a1}
            exp_annotations:
              summary: "The data directory of a1 is gone: take a backup before you stop it"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileunusable

  - name: the latest backup that any node knows of counts (the test begins at time 0)
    interval: 1m
    input_series:
      - {series: 'assent_backup_timestamp_seconds{cluster="a", instance="a1"}', values: -172800x6 400}
      - {series: 'assent_backup_timestamp_seconds{cluster="b", instance="b1"}', values: -172800x7}
      - {series: 'assent_backup_timestamp_seconds{cluster="b", instance="b2"}', values: 1x7}
    alert_rule_test:
      - {alertname: AssentBackupOld, eval_time: 5m, exp_alerts: []}
      - alertname: AssentBackupOld
        eval_time: 6m
        exp_alerts:
          - exp_labels: {cluster: a, finding: backup_old, severity: warning}
            exp_annotations:
              summary: "The last backup is 2d 0h 6m 0s old"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentbackupold
      - {alertname: AssentBackupOld, eval_time: 7m, exp_alerts: []}

  - name: a new cluster needs no backup yet
    interval: 1m
    input_series:
      - {series: 'assent_backup_timestamp_seconds{cluster="a", instance="a1"}', values: 0x6 400}
      - {series: 'process_start_time_seconds{cluster="a", instance="a1"}', values: -172800x7}
      - {series: 'assent_backup_timestamp_seconds{cluster="b", instance="b1"}', values: 0x7}
      - {series: 'process_start_time_seconds{cluster="b", instance="b1"}', values: 0x7}
    alert_rule_test:
      - alertname: AssentBackupOld
        eval_time: 6m
        exp_alerts:
          - exp_labels: {cluster: a, finding: backup_old, severity: info}
            exp_annotations:
              summary: "No backup has been recorded"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentbackupold
      - {alertname: AssentBackupOld, eval_time: 7m, exp_alerts: []}

  - name: rejections continue; b has one burst
    interval: 1m
    input_series:
      - {series: 'assent_overload_refusals_total{cluster="a", instance="a1", reason="OVERLOADED"}', values: 0+9x6 54x3}
      - {series: 'assent_overload_refusals_total{cluster="b", instance="b1", reason="OVERLOADED"}', values: 0 500x8}
    alert_rule_test:
      - {alertname: AssentOverloaded, eval_time: 5m, exp_alerts: []}
      - alertname: AssentOverloaded
        eval_time: 6m
        exp_alerts:
          - exp_labels: {cluster: a, finding: overload, severity: warning, reason: OVERLOADED}
            exp_annotations:
              summary: "Requests are being rejected with OVERLOADED"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentoverloaded
      - {alertname: AssentOverloaded, eval_time: 9m, exp_alerts: []}

  - name: a node is left unprotected
    interval: 1m
    input_series:
      - {series: 'assent_unprotected{cluster="a", instance="a1"}', values: 1x15 0}
      - {series: 'assent_unprotected{cluster="b", instance="b1"}', values: 0x16}
    alert_rule_test:
      - {alertname: AssentUnprotected, eval_time: 14m, exp_alerts: []}
      - alertname: AssentUnprotected
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, finding: unprotected, severity: warning, instance: a1}
            exp_annotations:
              summary: "a1 can be reached without TLS or authentication"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentunprotected
      - {alertname: AssentUnprotected, eval_time: 16m, exp_alerts: []}

  - name: an exposed file
    interval: 1m
    input_series:
      - {series: 'assent_file_exposed{cluster="a", instance="a1", flag="--credential"}', values: 1x15 0}
      - {series: 'assent_file_exposed{cluster="b", instance="b1", flag="--credential"}', values: 0x16}
    alert_rule_test:
      - {alertname: AssentFileExposed, eval_time: 14m, exp_alerts: []}
      - alertname: AssentFileExposed
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, instance: a1, flag: --credential, finding: file_exposed, severity: warning}
            exp_annotations:
              summary: "Every user on a1 can read or modify the --credential file"
              runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileexposed
      - {alertname: AssentFileExposed, eval_time: 16m, exp_alerts: []}
