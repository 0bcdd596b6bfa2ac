{{- if .Values.settings.agents }}
  {{- fail "settings.agents cannot mount an agent's files: use the chart's agents instead, with inside: true" }}
{{- end }}
{{- range keys .Values.settings }}
  {{- if contains (printf "- --%s=" .) (include "assent.args" $) }}
    {{- fail (printf "settings.%s would have no effect, because the chart sets that flag: leave it out" .) }}
  {{- end }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "assent.fullname" . }}
  labels:
    {{- include "assent.labels" . | nindent 4 }}
data:
  assent.yaml: |
    {{- include "assent.settings" . | nindent 4 }}
