{{/* The name of the cluster's objects. It is in their selectors too, so that one release can have two clusters. */}}
{{- define "assent.fullname" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "assent.labels" -}}
app.kubernetes.io/name: assent
app.kubernetes.io/instance: {{ include "assent.fullname" . | quote }}
{{- end }}

{{/* The labels of a pod: those of its selector, and the user's. */}}
{{- define "assent.podLabels" -}}
{{- .selector -}}
{{- range $label, $value := .extra -}}
  {{- if hasKey (fromYaml $.selector) $label -}}
    {{- fail (printf "podLabels has %s, by which the chart selects its pods: leave it out" $label) -}}
  {{- end -}}
  {{- dict $label $value | toYaml | nindent 0 -}}
{{- end -}}
{{- end }}

{{- define "assent.secret" -}}
{{ .Values.secretName | default (include "assent.fullname" .) }}
{{- end }}

{{/* The rest of the limit is for memory that Go does not count, such as the binary itself. */}}
{{- define "assent.goMemoryLimit" -}}
{{- $limit := .Values.resources.limits.memory -}}
{{ mulf (regexFind "[0-9.]+" $limit) (ternary 1024 1 (hasSuffix "Gi" $limit)) 0.8 | int }}MiB
{{- end }}

{{/* Nothing here depends on the number of replicas, so that scaling restarts no pod. */}}
{{- define "assent.args" -}}
{{- $name := include "assent.fullname" . -}}
{{- $domain := printf "$(POD_NAMESPACE).svc.%s" .Values.clusterDomain -}}
{{- $nodes := printf "%s-nodes.%s" $name $domain -}}
- serve
- --config=/etc/assent/settings/assent.yaml
- --node=$(POD_NAME)
# A subdirectory, because the node cannot set the owner and mode of the volume's root.
- --data=/var/lib/assent/data
- --shutdown-timeout={{ .Values.shutdownSeconds }}s
- --http=:7070
- --grpc=:7071
- --peer=:7072
- --advertise-http=https://$(POD_NAME).{{ $nodes }}:7070
- --advertise-grpc=$(POD_NAME).{{ $nodes }}:7071
- --advertise-peer=$(POD_NAME).{{ $nodes }}:7072
# The first three pods bootstrap the cluster. The others join it through any ready node.
{{- range until 3 }}
- --cluster={{ $name }}-{{ . }}={{ $name }}-{{ . }}.{{ $nodes }}:7072
{{- end }}
- --join={{ $name }}.{{ $domain }}:7072
- --secure=true
- --tls-cert=/etc/assent/secret/api.pem
- --tls-key=/etc/assent/secret/api.key
- --client-ca=/etc/assent/secret/ca.pem
- --identities=/etc/assent/secret/identities.yaml
- --peer-cert=/etc/assent/secret/peer.pem
- --peer-key=/etc/assent/secret/peer.key
- --peer-ca=/etc/assent/secret/peer-ca.pem
- --signing-keys=/etc/assent/secret/signing.keys
{{- end }}

{{/* The name differs from the nodes', so that their Services, disruption budget and rollout guard ignore agents. */}}
{{- define "assent.agentLabels" -}}
app.kubernetes.io/name: assent-agent
app.kubernetes.io/instance: {{ include "assent.fullname" .root | quote }}
app.kubernetes.io/component: {{ .service | quote }}
{{- end }}

{{- define "assent.agentArgs" -}}
{{- $domain := printf "$(POD_NAMESPACE).svc.%s" .root.Values.clusterDomain -}}
- agent
- {{ .agent.kind }}
- --service={{ .service }}
- --instance=$(POD_NAME)
- --listen=:7081
- --advertise=https://$(POD_NAME).{{ .name }}.{{ $domain }}:7081
- --coordinator=https://{{ include "assent.fullname" .root }}.{{ $domain }}:7070
- --dsn-file=/etc/assent/secret/dsn
- --ca=/etc/assent/secret/ca.pem
- --token-file=/etc/assent/secret/token
- --service-key-file=/etc/assent/secret/service.key
- --tls-cert=/etc/assent/secret/tls.pem
- --tls-key=/etc/assent/secret/tls.key
{{- if .agent.operations }}
- --operations=/etc/assent/operations/operations.yaml
{{- end }}
{{- end }}
