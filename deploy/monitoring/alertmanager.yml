# Sample Alertmanager configuration; docs/guides/monitoring.md explains it.
route:
  receiver: operators
  # Send one notification for each cause, however many nodes report it.
  group_by: [alertname, job, cluster, service]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 4h

receivers:
  - name: operators
    webhook_configs:
      - url: http://127.0.0.1:5001/alerts
        send_resolved: true

inhibit_rules:
  # Report the cause, not its effect.
  - source_matchers: ['alertname =~ "AssentServiceSilent|AssentServiceRefusing|AssentUndoStuck"']
    target_matchers: ['alertname = "AssentOutcomeNotDelivered"']
    equal: [job, cluster, service]
  - source_matchers: ['alertname =~ "AssentServiceSilent|AssentServiceRefusing"']
    target_matchers: ['alertname =~ "AssentMessageFailing|AssentCheckFailing|AssentSweepFailing|AssentInstanceFailing|AssentPreparesFailing|AssentCallsConflicting|AssentRateLimited"']
    equal: [job, cluster, service]
  - source_matchers: ['alertname = "AssentClusterHeld"']
    target_matchers: ['alertname =~ "AssentOutcomeNotDelivered|AssentKeyQueueLong"']
    equal: [job, cluster]
  # A warning that has become critical is reported once.
  - source_matchers: ['severity = "critical"']
    target_matchers: ['severity = "warning"']
    equal: [alertname, job, cluster, service, instance, use]
