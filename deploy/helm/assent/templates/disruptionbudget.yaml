apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "assent.fullname" . }}
  labels:
    {{- include "assent.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "assent.labels" . | nindent 6 }}
