{{- if or .Values.kubernetesLogins .Values.zoneLookupImage -}}
# Logins need no role: by default, every service account may read the API server's public keys.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "assent.fullname" . }}
  labels:
    {{- include "assent.labels" . | nindent 4 }}
{{- end }}
