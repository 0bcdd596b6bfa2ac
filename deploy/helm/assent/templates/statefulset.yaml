{{- if and (hasKey .Values "enabled") (not .Values.enabled) -}}
  {{- fail (printf "enabled=false needs a parent chart whose dependency has the condition %s.enabled" .Chart.Name) -}}
{{- end -}}
{{- include "assent.checkUpgrade" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "assent.fullname" . }}
  labels:
    {{- include "assent.labels" . | nindent 4 }}
  annotations:
    checksum/pod: {{ include "assent.podChecksum" . | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "assent.fullname" . }}-nodes
  # No pod is ready without a quorum, so OrderedReady would never start the second one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "assent.labels" . | nindent 6 }}
  template:
    {{- include "assent.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
