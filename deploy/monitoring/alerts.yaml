# Prometheus rules for Assent. docs/reference/runbook.md explains each alert. They need Prometheus 2.42 or later.
#
# The first rules are written by hand. They read measurements, so they work even when no node can diagnose the cluster.
# The others repeat the findings of assent status. The labels job and cluster distinguish clusters; either is enough.
groups:
  - name: assent
    rules:
      # Each finding once, however many nodes report it. A node that cannot read the whole cluster counts only while
      # no other node can. Until one can, nothing shows that a problem has ended, so the previous findings stay.
      # They expire an hour after the last node was scraped, because the cluster may have been removed.
      - record: assent:finding
        expr: |
          max by (job, cluster, kind, severity, service, node) (
            assent_finding unless on (job, cluster, instance)
            (assent_findings_complete == 0 and on (job, cluster) assent_findings_complete == 1)
          )
          or (
            assent:finding{kind!="incomplete"}
            unless on (job, cluster) assent_findings_complete == 1
            and on (job, cluster) last_over_time(assent_findings_complete[1h])
          )

      - alert: AssentFindingsIncomplete
        expr: assent_shards unless assent_findings_complete
        for: 30m
        labels: {severity: warning, finding: incomplete, cause: old_release}
        annotations:
          summary: "{{ $labels.instance }} runs a release that is too old for these rules"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfindingsincomplete

      # Neither condition is enough by itself: a node may be cut off from the leader, or the leader from Prometheus.
      - alert: AssentShardWithoutLeader
        expr: |
          max by (job, cluster) (assent_shards_without_leader) > 0
          unless sum by (job, cluster) (assent_shards_leading) >= max by (job, cluster) (assent_shards)
        for: 1m
        labels: {severity: critical, finding: no_leader}
        annotations:
          summary: "A shard has no leader, so its transactions are blocked"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentshardwithoutleader

      # The nodes' reports about each other count only while Prometheus reaches them all. A node that is still joining
      # is only a notice.
      - alert: AssentNodeDown
        expr: |
          up{job=~"assent.*"} == 0
          or on (job, cluster) (
            max by (job, cluster) (assent_members{state="down"}) > 0
            unless max by (job, cluster) (assent_members{state="down"})
              <= count by (job, cluster) (assent:finding{kind="node_down", severity="notice"})
          )
        for: 3m
        labels: {severity: warning, finding: node_down}
        annotations:
          summary: "{{ with $labels.instance }}{{ . }} is not responding{{ else }}Some nodes cannot reach each other{{ end }}"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodedown

      # Service discovery drops a target such as a pending pod, and its "up" with it. So look for vanished metrics too.
      - alert: AssentNodeDown
        expr: |
          max by (job, cluster) (up{job=~"assent.*"}) == 0
          or (max by (job, cluster) (last_over_time(assent_shards[1d])) unless max by (job, cluster) (assent_shards))
        for: 1m
        labels: {severity: critical, finding: node_down}
        annotations:
          summary: "No node is responding"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodedown

      # With few writes, the p99 is a single outlier, so 100 ms applies only to busy nodes, and 1 s to all. A slower
      # disk completes fewer writes, so each 100 ms of writing counts as one more.
      - alert: AssentLogSlow
        expr: |
          histogram_quantile(0.99, rate(assent_append_seconds_bucket[2m])) > 0.1
            and (rate(assent_append_seconds_count[2m]) + rate(assent_append_seconds_sum[2m]) / 0.1) * 60 >= 100
          or histogram_quantile(0.99, rate(assent_append_seconds_bucket[2m])) > 1
        for: 5m
        labels: {severity: warning, finding: log_slow}
        annotations:
          summary: "{{ $labels.instance }} is slow to write its log"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentlogslow

      - alert: AssentDiskLow
        expr: assent_disk_free_bytes < 2 * (assent_idempotency_min_free_bytes > 0 or assent_disk_min_free_bytes)
        for: 1m
        labels: {severity: warning, finding: disk_low}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentdisklow

      - alert: AssentDiskLow
        expr: assent_disk_free_bytes < assent_disk_min_free_bytes
        labels: {severity: critical, finding: disk_low}
        annotations:
          summary: "{{ $labels.instance }} is rejecting new transactions because its disk is almost full"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentdisklow

      # Nodes are scraped at different moments, so each clock is first compared with the time of its scrape.
      - alert: AssentClockWrong
        expr: |
          max by (job, cluster) (assent_clock_timestamp_seconds - timestamp(assent_clock_timestamp_seconds))
          - min by (job, cluster) (assent_clock_timestamp_seconds - timestamp(assent_clock_timestamp_seconds)) >= 60
          or max by (job, cluster) (assent_current_ids_expired_seconds) > 0
        for: 2m
        labels: {severity: warning, finding: clock_wrong}
        annotations:
          summary: "The nodes' clocks differ, or a shard rejects ids with the current time"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentclockwrong

      - alert: AssentMemoryLow
        expr: sum without (kind) (assent_memory_used_bytes{kind!="retained"}) / assent_memory_budget_bytes >= 0.5
        for: 1m
        labels: {severity: warning, finding: memory_low}
        annotations:
          summary: "Unfinished work holds {{ $value | humanizePercentage }} of the memory budget of {{ $labels.instance }}"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmemorylow

      - alert: AssentMemoryLow
        expr: >-
          sum without (kind) (assent_memory_used_bytes{kind!="retained"}) / assent_memory_budget_bytes >= 0.7
          or sum without (kind) (assent_memory_used_bytes) / assent_memory_budget_bytes >= 0.95
          or process_resident_memory_bytes / assent_memory_limit_bytes >= 0.95
        for: 1m
        labels: {severity: critical, finding: memory_low}
        annotations:
          summary: "{{ $labels.instance }} is running out of memory"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmemorylow

      - alert: AssentCertificateExpires
        expr: |
          (assent_certificate_expiry_timestamp_seconds or assent_agent_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
          unless assent_certificate_expiry_timestamp_seconds - time() >= assent_certificate_notice_seconds
          unless assent_agent_certificate_expiry_timestamp_seconds - time() >= assent_agent_certificate_notice_seconds
        labels: {severity: warning, finding: certificate_expires}
        annotations:
          summary: "The {{ $labels.use }} certificate in use at {{ $labels.instance }} is valid for less than 14 more days"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcertificateexpires

      - alert: AssentCertificateExpires
        expr: |
          (assent_certificate_expiry_timestamp_seconds or assent_agent_certificate_expiry_timestamp_seconds) - time() < 2 * 86400
          unless assent_certificate_expiry_timestamp_seconds - time() >= assent_certificate_notice_seconds
          unless assent_agent_certificate_expiry_timestamp_seconds - time() >= assent_agent_certificate_notice_seconds
        labels: {severity: critical, finding: certificate_expires}
        annotations:
          summary: "The {{ $labels.use }} certificate in use at {{ $labels.instance }} is valid for less than 2 more days"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcertificateexpires

      - alert: AssentFileUnusable
        expr: assent_file_unusable == 1
        for: 1m
        labels: {severity: warning, finding: file_unusable}
        annotations:
          summary: >-
            {{ if eq $labels.flag "--identities (issuers)" }}{{ $labels.instance }} cannot fetch the keys of a JWT issuer
            {{- else }}The {{ $labels.flag }} file on {{ $labels.instance }} is unusable{{ end }}
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileunusable

      # The finding covers the agents that Prometheus does not scrape.
      - alert: AssentFileUnusable
        expr: |
          assent_agent_operations_file_valid == 0
          or on (cluster, service) max by (job, cluster, service) (assent:finding{kind="file_unusable", service!=""})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: file_unusable, flag: --operations}
        annotations:
          summary: "The agent of {{ $labels.service }}{{ with $labels.instance }} on {{ . }}{{ end }} cannot load its operations file"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileunusable

      - alert: AssentFileUnusable
        expr: assent_data_directory_gone == 1
        labels: {severity: critical, finding: file_unusable}
        annotations:
          summary: "The data directory of {{ $labels.instance }} is gone: take a backup before you stop it"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileunusable

      - alert: AssentFileExposed
        expr: assent_file_exposed == 1
        for: 15m
        labels: {severity: warning, finding: file_exposed}
        annotations:
          summary: "Every user on {{ $labels.instance }} can read or modify the {{ $labels.flag }} file"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfileexposed

      - alert: AssentBackupOld
        expr: time() - max by (job, cluster) (assent_backup_timestamp_seconds != 0) > 2 * 86400
        for: 5m
        labels: {severity: warning, finding: backup_old}
        annotations:
          summary: "The last backup is {{ $value | humanizeDuration }} old"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentbackupold

      - alert: AssentBackupOld
        expr: |
          max by (job, cluster) (assent_backup_timestamp_seconds) == 0
          and time() - min by (job, cluster) (process_start_time_seconds) > 2 * 86400
        for: 5m
        labels: {severity: info, finding: backup_old}
        annotations:
          summary: "No backup has been recorded"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentbackupold

      - alert: AssentOverloaded
        expr: sum by (job, cluster, reason) (rate(assent_overload_refusals_total[2m])) > 0
        for: 5m
        labels: {severity: warning, finding: overload}
        annotations:
          summary: "Requests are being rejected with {{ $labels.reason }}"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentoverloaded

      - alert: AssentUnprotected
        expr: assent_unprotected > 0
        for: 15m
        labels: {severity: warning, finding: unprotected}
        annotations:
          summary: "{{ $labels.instance }} can be reached without TLS or authentication"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentunprotected

      # The rules below are generated from internal/node/findings/kinds.go. Do not edit them in the repository.

      - alert: AssentAgentDown
        expr: max by (job, cluster, service) (assent:finding{kind="agent_down", severity="warning"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: agent_down}
        annotations:
          summary: "An agent of {{ $labels.service }} inside a node is not running"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentagentdown

      - alert: AssentAgentDown
        expr: |
          max by (job, cluster, service) (assent:finding{kind="agent_down"})
          unless on (job, cluster, service) ALERTS{alertname="AssentAgentDown", alertstate="firing", severity="warning"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: agent_down}
        annotations:
          summary: "An agent of {{ $labels.service }} inside a node is not running"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentagentdown

      - alert: AssentBranchLimit
        expr: max by (job, cluster, service) (assent:finding{kind="branch_limit"})
        for: 15s
        keep_firing_for: 2m
        labels: {severity: warning, finding: branch_limit}
        annotations:
          summary: "{{ $labels.service }} is at its limit of open branches, and transactions stall"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentbranchlimit

      - alert: AssentBrokerUnconfirmed
        expr: max by (job, cluster, service) (assent:finding{kind="broker_unconfirmed"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning, finding: broker_unconfirmed}
        annotations:
          summary: "Messages to {{ $labels.service }} may go to another broker"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentbrokerunconfirmed

      - alert: AssentCallsConflicting
        expr: max by (job, cluster, service) (assent:finding{kind="calls_conflicting"})
        for: 2m
        keep_firing_for: 2m
        labels: {severity: warning, finding: calls_conflicting}
        annotations:
          summary: "Most transactions at {{ $labels.service }} end in conflicts"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcallsconflicting

      - alert: AssentCheckFailing
        expr: max by (job, cluster, service) (assent:finding{kind="check_failing", severity="critical"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical, finding: check_failing}
        annotations:
          summary: "A check at {{ $labels.service }} keeps failing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcheckfailing

      - alert: AssentCheckFailing
        expr: |
          max by (job, cluster, service) (assent:finding{kind="check_failing"})
          unless on (job, cluster, service) ALERTS{alertname="AssentCheckFailing", alertstate="firing", severity="critical"}
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning, finding: check_failing}
        annotations:
          summary: "A check at {{ $labels.service }} keeps failing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcheckfailing

      - alert: AssentCheckStarved
        expr: max by (job, cluster, service) (assent:finding{kind="check_starved"})
        keep_firing_for: 2m
        labels: {severity: warning, finding: check_starved}
        annotations:
          summary: "The checks of {{ $labels.service }} wait for a connection from a pooler"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcheckstarved

      - alert: AssentCleanupFailing
        expr: max by (job, cluster, service) (assent:finding{kind="cleanup_failing"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning, finding: cleanup_failing}
        annotations:
          summary: "{{ $labels.service }} cannot delete old records"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcleanupfailing

      - alert: AssentCleanupHeld
        expr: max by (job, cluster, service) (assent:finding{kind="cleanup_held", severity="warning"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning, finding: cleanup_held}
        annotations:
          summary: "An old transaction or a pause keeps {{ $labels.service }} from deleting its records"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcleanupheld

      - alert: AssentCleanupHeld
        expr: |
          max by (job, cluster, service) (assent:finding{kind="cleanup_held"})
          unless on (job, cluster, service) ALERTS{alertname="AssentCleanupHeld", alertstate="firing", severity="warning"}
        for: 60m
        keep_firing_for: 2m
        labels: {severity: info, finding: cleanup_held}
        annotations:
          summary: "An old transaction or a pause keeps {{ $labels.service }} from deleting its records"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcleanupheld

      - alert: AssentClusterHeld
        expr: max by (job, cluster) (assent:finding{kind="cluster_held"})
        keep_firing_for: 2m
        labels: {severity: critical, finding: cluster_held}
        annotations:
          summary: "The restored cluster is paused and accepts no transactions"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentclusterheld

      - alert: AssentCommitsLost
        expr: max by (job, cluster, service) (assent:finding{kind="commits_lost"})
        keep_firing_for: 2m
        labels: {severity: critical, finding: commits_lost}
        annotations:
          summary: "The database of {{ $labels.service }} has lost commits"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentcommitslost

      - alert: AssentFieldsDropped
        expr: max by (job, cluster, service) (assent:finding{kind="fields_dropped"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: info, finding: fields_dropped}
        annotations:
          summary: "{{ $labels.service }} drops or rounds fields of its messages"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfieldsdropped

      - alert: AssentHazardOpen
        expr: max by (job, cluster) (assent:finding{kind="hazard", severity="critical"})
        keep_firing_for: 2m
        labels: {severity: critical, finding: hazard}
        annotations:
          summary: "A transaction has a hazard, or was settled manually, and is not resolved yet"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assenthazardopen

      - alert: AssentHazardOpen
        expr: |
          max by (job, cluster) (assent:finding{kind="hazard", severity=~"critical|warning"})
          unless on (job, cluster) ALERTS{alertname="AssentHazardOpen", alertstate="firing", severity="critical"}
        keep_firing_for: 2m
        labels: {severity: warning, finding: hazard}
        annotations:
          summary: "A transaction has a hazard, or was settled manually, and is not resolved yet"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assenthazardopen

      - alert: AssentHazardOpen
        expr: |
          max by (job, cluster) (assent:finding{kind="hazard"})
          unless on (job, cluster) ALERTS{alertname="AssentHazardOpen", alertstate="firing", severity=~"critical|warning"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: hazard}
        annotations:
          summary: "A transaction has a hazard, or was settled manually, and is not resolved yet"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assenthazardopen

      - alert: AssentHistoryFailed
        expr: max without (kind, severity) (assent_finding{kind="history_failed"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: history_failed}
        annotations:
          summary: "{{ $labels.instance }} cannot write its history, or found it damaged"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assenthistoryfailed

      - alert: AssentHistoryGap
        expr: max without (kind, severity) (assent_finding{kind="history_gap", severity="warning"})
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning, finding: history_gap}
        annotations:
          summary: "The history of {{ $labels.instance }} lacks transactions"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assenthistorygap

      - alert: AssentHistoryGap
        expr: |
          max without (kind, severity) (assent_finding{kind="history_gap"})
          unless on (job, cluster, instance) ALERTS{alertname="AssentHistoryGap", alertstate="firing", severity="warning"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: history_gap}
        annotations:
          summary: "The history of {{ $labels.instance }} lacks transactions"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assenthistorygap

      - alert: AssentHistoryShort
        expr: max without (kind, severity) (assent_finding{kind="history_short"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: history_short}
        annotations:
          summary: "The history of {{ $labels.instance }} goes back less than a day"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assenthistoryshort

      - alert: AssentHoldOverdue
        expr: max by (job, cluster, service) (assent:finding{kind="hold_overdue"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: hold_overdue}
        annotations:
          summary: "{{ $labels.service }} has expired holds that have not been returned"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentholdoverdue

      - alert: AssentHoldRowMissing
        expr: max by (job, cluster, service) (assent:finding{kind="hold_row_missing"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: info, finding: hold_row_missing}
        annotations:
          summary: "{{ $labels.service }} has expired holds whose rows are missing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentholdrowmissing

      - alert: AssentIdempotencyCapacity
        expr: max without (kind, severity) (assent_finding{kind="idempotency_capacity"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning, finding: idempotency_capacity}
        annotations:
          summary: "{{ $labels.instance }} gets more idempotency keys than half of its capacity"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentidempotencycapacity

      - alert: AssentIdempotencyFull
        expr: max without (kind, severity) (assent_finding{kind="idempotency_full"})
        for: 2m
        keep_firing_for: 2m
        labels: {severity: critical, finding: idempotency_full}
        annotations:
          summary: "{{ $labels.instance }} has no room for its idempotency keys"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentidempotencyfull

      - alert: AssentIdempotencyLost
        expr: max by (job, cluster) (assent:finding{kind="idempotency_lost", severity="critical"})
        for: 2m
        keep_firing_for: 2m
        labels: {severity: critical, finding: idempotency_lost}
        annotations:
          summary: "Unknown idempotency keys are rejected, because keys were lost"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentidempotencylost

      - alert: AssentIdempotencyLost
        expr: |
          max by (job, cluster) (assent:finding{kind="idempotency_lost"})
          unless on (job, cluster) ALERTS{alertname="AssentIdempotencyLost", alertstate="firing", severity="critical"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: idempotency_lost}
        annotations:
          summary: "Unknown idempotency keys are rejected, because keys were lost"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentidempotencylost

      - alert: AssentIdempotencySlow
        expr: max without (kind, severity) (assent_finding{kind="idempotency_slow"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning, finding: idempotency_slow}
        annotations:
          summary: "{{ $labels.instance }} has too little memory for its idempotency keys"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentidempotencyslow

      - alert: AssentFindingsIncomplete
        expr: max by (job, cluster) (assent:finding{kind="incomplete", severity="critical"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: critical, finding: incomplete}
        annotations:
          summary: "No node can check the whole cluster, so other alerts may be missing or outdated"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfindingsincomplete

      - alert: AssentFindingsIncomplete
        expr: |
          max by (job, cluster) (assent:finding{kind="incomplete"})
          unless on (job, cluster) ALERTS{alertname="AssentFindingsIncomplete", alertstate="firing", severity="critical"}
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning, finding: incomplete}
        annotations:
          summary: "No node can check the whole cluster, so other alerts may be missing or outdated"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentfindingsincomplete

      - alert: AssentInstanceFailing
        expr: max by (job, cluster, service) (assent:finding{kind="instance_failing", severity="warning"})
        for: 5m
        keep_firing_for: 5m
        labels: {severity: warning, finding: instance_failing}
        annotations:
          summary: "An instance of {{ $labels.service }} keeps failing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentinstancefailing

      - alert: AssentInstanceFailing
        expr: |
          max by (job, cluster, service) (assent:finding{kind="instance_failing"})
          unless on (job, cluster, service) ALERTS{alertname="AssentInstanceFailing", alertstate="firing", severity="warning"}
        for: 15m
        keep_firing_for: 5m
        labels: {severity: info, finding: instance_failing}
        annotations:
          summary: "An instance of {{ $labels.service }} keeps failing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentinstancefailing

      - alert: AssentJointBranchStuck
        expr: max by (job, cluster, service) (assent:finding{kind="joint_branch_stuck"})
        keep_firing_for: 2m
        labels: {severity: critical, finding: joint_branch_stuck}
        annotations:
          summary: "{{ $labels.service }} holds prepared branches of joint commits that its agent cannot end"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentjointbranchstuck

      - alert: AssentJointCommitsUnverified
        expr: max by (job, cluster, service) (assent:finding{kind="joint_commits_unverified"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: info, finding: joint_commits_unverified}
        annotations:
          summary: "The database of {{ $labels.service }} may have lost joint commits"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentjointcommitsunverified

      - alert: AssentKeyQueueLong
        expr: max by (job, cluster) (assent:finding{kind="key_queue"})
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning, finding: key_queue}
        annotations:
          summary: "Transactions are queuing for a key"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentkeyqueuelong

      - alert: AssentLocalCommitsOff
        expr: max by (job, cluster, service) (assent:finding{kind="local_commits_off", severity="critical"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical, finding: local_commits_off}
        annotations:
          summary: "Local commits are off at an agent of {{ $labels.service }}"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentlocalcommitsoff

      - alert: AssentLocalCommitsOff
        expr: |
          max by (job, cluster, service) (assent:finding{kind="local_commits_off"})
          unless on (job, cluster, service) ALERTS{alertname="AssentLocalCommitsOff", alertstate="firing", severity="critical"}
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: local_commits_off}
        annotations:
          summary: "Local commits are off at an agent of {{ $labels.service }}"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentlocalcommitsoff

      - alert: AssentMessageFailing
        expr: max by (job, cluster, service) (assent:finding{kind="message_failing", severity="warning"})
        for: 5m
        keep_firing_for: 7m
        labels: {severity: warning, finding: message_failing}
        annotations:
          summary: "A message to {{ $labels.service }} keeps failing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmessagefailing

      - alert: AssentMessageFailing
        expr: |
          max by (job, cluster, service) (assent:finding{kind="message_failing"})
          unless on (job, cluster, service) ALERTS{alertname="AssentMessageFailing", alertstate="firing", severity="warning"}
        for: 15m
        keep_firing_for: 7m
        labels: {severity: info, finding: message_failing}
        annotations:
          summary: "A message to {{ $labels.service }} keeps failing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentmessagefailing

      - alert: AssentServiceDeclaresNoKeys
        expr: max by (job, cluster, service) (assent:finding{kind="no_keys", severity="warning"})
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning, finding: no_keys}
        annotations:
          summary: "{{ $labels.service }} is used without keys, so its transactions run one at a time"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicedeclaresnokeys

      - alert: AssentServiceDeclaresNoKeys
        expr: |
          max by (job, cluster, service) (assent:finding{kind="no_keys"})
          unless on (job, cluster, service) ALERTS{alertname="AssentServiceDeclaresNoKeys", alertstate="firing", severity="warning"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: no_keys}
        annotations:
          summary: "{{ $labels.service }} is used without keys, so its transactions run one at a time"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicedeclaresnokeys

      - alert: AssentNodeCannotCall
        expr: max by (job, cluster, node) (assent:finding{kind="node_cannot_call", severity="warning"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: node_cannot_call}
        annotations:
          summary: "Node {{ $labels.node }} could not call some services as a leader"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodecannotcall

      - alert: AssentNodeCannotCall
        expr: |
          max by (job, cluster, node) (assent:finding{kind="node_cannot_call"})
          unless on (job, cluster, node) ALERTS{alertname="AssentNodeCannotCall", alertstate="firing", severity="warning"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: node_cannot_call}
        annotations:
          summary: "Node {{ $labels.node }} could not call some services as a leader"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodecannotcall

      - alert: AssentReplicaDiverged
        expr: max by (job, cluster, node) (assent:finding{kind="node_diverged"})
        keep_firing_for: 2m
        labels: {severity: critical, finding: node_diverged}
        annotations:
          summary: "The state of node {{ $labels.node }} has diverged"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentreplicadiverged

      - alert: AssentNodeDown
        expr: max by (job, cluster, node) (assent:finding{kind="node_down", severity!="warning"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: node_down}
        annotations:
          summary: "Node {{ $labels.node }} has no vote yet, and is not responding"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodedown

      - alert: AssentNodeImpaired
        expr: max without (kind, severity) (assent_finding{kind="node_impaired", severity="critical"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical, finding: node_impaired}
        annotations:
          summary: "{{ $labels.instance }} is cut off from services or from other nodes"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodeimpaired

      - alert: AssentNodeImpaired
        expr: |
          max without (kind, severity) (assent_finding{kind="node_impaired"})
          unless on (job, cluster, instance) ALERTS{alertname="AssentNodeImpaired", alertstate="firing", severity="critical"}
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: node_impaired}
        annotations:
          summary: "{{ $labels.instance }} is cut off from services or from other nodes"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnodeimpaired

      - alert: AssentNodeRemoved
        expr: max without (kind, severity) (assent_finding{kind="node_removed"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning, finding: node_removed}
        annotations:
          summary: "{{ $labels.instance }} was removed from the cluster, but is still running"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentnoderemoved

      - alert: AssentOutcomeNotDelivered
        expr: max by (job, cluster, service) (assent:finding{kind="not_delivered"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical, finding: not_delivered}
        annotations:
          summary: "{{ $labels.service }} has not acknowledged a decision"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentoutcomenotdelivered

      - alert: AssentOperationDisabled
        expr: max by (job, cluster, service) (assent:finding{kind="operation_disabled"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: operation_disabled}
        annotations:
          summary: "{{ $labels.service }} has disabled an operation"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentoperationdisabled

      - alert: AssentOperationExposed
        expr: max by (job, cluster, service) (assent:finding{kind="operation_exposed"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: info, finding: operation_exposed}
        annotations:
          summary: "{{ $labels.service }} has an operation that its database does not fully protect"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentoperationexposed

      - alert: AssentOperationsPending
        expr: max by (job, cluster, service) (assent:finding{kind="operations_pending", severity="warning"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning, finding: operations_pending}
        annotations:
          summary: "The instances of {{ $labels.service }} do not all run its latest operations"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentoperationspending

      - alert: AssentOperationsPending
        expr: |
          max by (job, cluster, service) (assent:finding{kind="operations_pending"})
          unless on (job, cluster, service) ALERTS{alertname="AssentOperationsPending", alertstate="firing", severity="warning"}
        for: 60m
        keep_firing_for: 2m
        labels: {severity: info, finding: operations_pending}
        annotations:
          summary: "The instances of {{ $labels.service }} do not all run its latest operations"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentoperationspending

      - alert: AssentOrderKeyLagging
        expr: max by (job, cluster, service) (assent:finding{kind="order_key_lagging"})
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning, finding: order_key_lagging}
        annotations:
          summary: "An order key of {{ $labels.service }} lags"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentorderkeylagging

      - alert: AssentOrphanedBranch
        expr: max by (job, cluster, service) (assent:finding{kind="orphan"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical, finding: orphan}
        annotations:
          summary: "{{ $labels.service }} holds prepared branches that Assent cannot finish"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentorphanedbranch

      - alert: AssentOutboxFilling
        expr: max by (job, cluster, service) (assent:finding{kind="outbox_filling"})
        keep_firing_for: 2m
        labels: {severity: warning, finding: outbox_filling}
        annotations:
          summary: "The outbox of {{ $labels.service }} is at least half full"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentoutboxfilling

      - alert: AssentOverloaded
        expr: max by (job, cluster) (assent:finding{kind="overload", severity!="warning"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: overload}
        annotations:
          summary: "Calls queue inside a service"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentoverloaded

      - alert: AssentPoolsOversized
        expr: max by (job, cluster, service) (assent:finding{kind="pools_oversized"})
        for: 10m
        keep_firing_for: 2m
        labels: {severity: info, finding: pools_oversized}
        annotations:
          summary: "The agents at the database server of {{ $labels.service }} may open more connections than it accepts"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentpoolsoversized

      - alert: AssentPreparesFailing
        expr: max by (job, cluster, service) (assent:finding{kind="prepares_failing"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: prepares_failing}
        annotations:
          summary: "{{ $labels.service }} accepts no new work"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentpreparesfailing

      - alert: AssentRateLimited
        expr: max by (job, cluster, service) (assent:finding{kind="rate_limited", severity="warning"})
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning, finding: rate_limited}
        annotations:
          summary: "{{ $labels.service }} responds to some of its calls with 429"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentratelimited

      - alert: AssentRateLimited
        expr: |
          max by (job, cluster, service) (assent:finding{kind="rate_limited"})
          unless on (job, cluster, service) ALERTS{alertname="AssentRateLimited", alertstate="firing", severity="warning"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: rate_limited}
        annotations:
          summary: "{{ $labels.service }} responds to some of its calls with 429"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentratelimited

      - alert: AssentRemovalWaiting
        expr: max by (job, cluster, node) (assent:finding{kind="removal_waiting"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning, finding: removal_waiting}
        annotations:
          summary: "The removal of node {{ $labels.node }} waits for other nodes"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentremovalwaiting

      - alert: AssentReplicasDisagree
        expr: max by (job, cluster) (assent:finding{kind="replicas_disagree"})
        keep_firing_for: 2m
        labels: {severity: critical, finding: replicas_disagree}
        annotations:
          summary: "The voters of a shard have different states, and no majority agrees"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentreplicasdisagree

      - alert: AssentRestoredUnresolved
        expr: max by (job, cluster) (assent:finding{kind="restored"})
        keep_firing_for: 2m
        labels: {severity: critical, finding: restored}
        annotations:
          summary: "The old cluster may have ended restored transactions differently"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentrestoredunresolved

      - alert: AssentRowDisturbed
        expr: max by (job, cluster, service) (assent:finding{kind="row_disturbed"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: row_disturbed}
        annotations:
          summary: "Another writer has changed an undecided row at {{ $labels.service }}"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentrowdisturbed

      - alert: AssentServiceRefusing
        expr: max by (job, cluster, service) (assent:finding{kind="service_refusing", severity="critical"})
        for: 30s
        keep_firing_for: 2m
        labels: {severity: critical, finding: service_refusing}
        annotations:
          summary: "{{ $labels.service }} rejects Assent's calls"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicerefusing

      - alert: AssentServiceRefusing
        expr: |
          max by (job, cluster, service) (assent:finding{kind="service_refusing", severity=~"critical|warning"})
          unless on (job, cluster, service) ALERTS{alertname="AssentServiceRefusing", alertstate="firing", severity="critical"}
        for: 2m
        keep_firing_for: 2m
        labels: {severity: warning, finding: service_refusing}
        annotations:
          summary: "{{ $labels.service }} rejects Assent's calls"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicerefusing

      - alert: AssentServiceRefusing
        expr: |
          max by (job, cluster, service) (assent:finding{kind="service_refusing"})
          unless on (job, cluster, service) ALERTS{alertname="AssentServiceRefusing", alertstate="firing", severity=~"critical|warning"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: service_refusing}
        annotations:
          summary: "{{ $labels.service }} rejects Assent's calls"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicerefusing

      - alert: AssentServiceSilent
        expr: max by (job, cluster, service) (assent:finding{kind="service_silent", severity="critical"})
        for: 30s
        keep_firing_for: 2m
        labels: {severity: critical, finding: service_silent}
        annotations:
          summary: "Calls to {{ $labels.service }} are failing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicesilent

      - alert: AssentServiceSilent
        expr: |
          max by (job, cluster, service) (assent:finding{kind="service_silent", severity=~"critical|warning"})
          unless on (job, cluster, service) ALERTS{alertname="AssentServiceSilent", alertstate="firing", severity="critical"}
        for: 2m
        keep_firing_for: 2m
        labels: {severity: warning, finding: service_silent}
        annotations:
          summary: "Calls to {{ $labels.service }} are failing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicesilent

      - alert: AssentServiceSilent
        expr: |
          max by (job, cluster, service) (assent:finding{kind="service_silent"})
          unless on (job, cluster, service) ALERTS{alertname="AssentServiceSilent", alertstate="firing", severity=~"critical|warning"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: service_silent}
        annotations:
          summary: "Calls to {{ $labels.service }} are failing"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicesilent

      - alert: AssentServiceSplit
        expr: max by (job, cluster, service) (assent:finding{kind="service_split"})
        keep_firing_for: 2m
        labels: {severity: critical, finding: service_split}
        annotations:
          summary: "The instances of {{ $labels.service }} write to different database servers"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentservicesplit

      - alert: AssentStreamUnusable
        expr: max by (job, cluster, service) (assent:finding{kind="stream_unusable"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning, finding: stream_unusable}
        annotations:
          summary: "{{ $labels.service }} refuses all messages for a stream"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentstreamunusable

      - alert: AssentSweepFailing
        expr: max by (job, cluster, service) (assent:finding{kind="sweep_failing"})
        for: 15m
        keep_firing_for: 3m
        labels: {severity: warning, finding: sweep_failing}
        annotations:
          summary: "The prepared branches of {{ $labels.service }} cannot be listed"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentsweepfailing

      - alert: AssentUndoStuck
        expr: max by (job, cluster, service) (assent:finding{kind="undo_stuck"})
        keep_firing_for: 2m
        labels: {severity: critical, finding: undo_stuck}
        annotations:
          summary: "{{ $labels.service }} keeps failing to undo actions"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentundostuck

      - alert: AssentValidationsSkipped
        expr: max by (job, cluster, service) (assent:finding{kind="validations_skipped", severity="warning"})
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning, finding: validations_skipped}
        annotations:
          summary: "Messages to {{ $labels.service }} are accepted without their validation"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentvalidationsskipped

      - alert: AssentValidationsSkipped
        expr: |
          max by (job, cluster, service) (assent:finding{kind="validations_skipped"})
          unless on (job, cluster, service) ALERTS{alertname="AssentValidationsSkipped", alertstate="firing", severity="warning"}
        for: 15m
        keep_firing_for: 2m
        labels: {severity: info, finding: validations_skipped}
        annotations:
          summary: "Messages to {{ $labels.service }} are accepted without their validation"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentvalidationsskipped

      - alert: AssentVoterLagging
        expr: max by (job, cluster, node) (assent:finding{kind="voter_lagging"})
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning, finding: voter_lagging}
        annotations:
          summary: "Node {{ $labels.node }} is far behind its leader"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentvoterlagging

      - alert: AssentVotersMissing
        expr: max by (job, cluster) (assent:finding{kind="voters_missing", severity="warning"})
        for: 30m
        keep_firing_for: 2m
        labels: {severity: warning, finding: voters_missing}
        annotations:
          summary: "A shard has too few voters"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentvotersmissing

      - alert: AssentVotersMissing
        expr: |
          max by (job, cluster) (assent:finding{kind="voters_missing"})
          unless on (job, cluster) ALERTS{alertname="AssentVotersMissing", alertstate="firing", severity="warning"}
        for: 60m
        keep_firing_for: 2m
        labels: {severity: info, finding: voters_missing}
        annotations:
          summary: "A shard has too few voters"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentvotersmissing

      - alert: AssentZoneHoldsQuorum
        expr: max by (job, cluster) (assent:finding{kind="zone_holds_quorum", severity="warning"})
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning, finding: zone_holds_quorum}
        annotations:
          summary: "The loss of one zone would stop a shard"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentzoneholdsquorum

      - alert: AssentZoneHoldsQuorum
        expr: |
          max by (job, cluster) (assent:finding{kind="zone_holds_quorum"})
          unless on (job, cluster) ALERTS{alertname="AssentZoneHoldsQuorum", alertstate="firing", severity="warning"}
        for: 60m
        keep_firing_for: 2m
        labels: {severity: info, finding: zone_holds_quorum}
        annotations:
          summary: "The loss of one zone would stop a shard"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentzoneholdsquorum

      - alert: AssentZoneSettings
        expr: max by (job, cluster) (assent:finding{kind="zone_settings"})
        for: 30m
        keep_firing_for: 2m
        labels: {severity: warning, finding: zone_settings}
        annotations:
          summary: "The nodes' --zone or --leader-zones do not match"
          runbook_url: https://github.com/assent-tx/assent/blob/main/docs/reference/runbook.md#assentzonesettings
