{{- $monitor := .Values.podMonitor | default dict -}}
{{- if $monitor.enabled -}}
{{- $name := include "assent.fullname" . -}}
{{- $secret := $monitor.secretName | default (printf "%s-prometheus" $name) -}}
# A ServiceMonitor would overwrite the label "service", in which metrics and alerts name a participant.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "assent.overlay" (list (include "assent.labels" . | fromYaml) $monitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "assent.labels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: https
      scheme: https
      interval: 15s
      tlsConfig:
        # Prometheus connects to the pod's IP address, which is not in the certificate.
        serverName: {{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
        ca:
          secret: {name: {{ quote $secret }}, key: ca.pem}
      authorization:
        credentials: {name: {{ quote $secret }}, key: token}
      relabelings:
        # The alerts expect one job for each cluster, with a name that begins with "assent".
        - {action: replace, targetLabel: job, replacement: "assent/{{ .Release.Namespace }}/{{ $name }}"}
        # Unlike its address, a pod's name survives a restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
