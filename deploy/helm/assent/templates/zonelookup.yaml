{{- if .Values.zoneLookupImage -}}
{{- if hasKey .Values.settings "zone" }}
  {{- fail "settings.zone and zoneLookupImage both set the nodes' zone: leave one out" }}
{{- end }}
{{- $name := printf "assent-zone-lookup:%s:%s" .Release.Namespace (include "assent.fullname" .) -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "assent.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "assent.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "assent.fullname" . | quote }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
