apiVersion: v1
kind: Service
metadata:
  name: {{ include "assent.fullname" . }}
  labels:
    {{- include "assent.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "assent.labels" . | nindent 4 }}
  ports:
    - {name: https, port: 7070}
    - {name: grpc, port: 7071}
    - {name: peer, port: 7072}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "assent.fullname" . }}-nodes
  labels:
    {{- include "assent.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node becomes ready only after the others have reached it by its DNS name.
  publishNotReadyAddresses: true
  selector:
    {{- include "assent.labels" . | nindent 4 }}
  ports:
    - {name: https, port: 7070}
    - {name: grpc, port: 7071}
    - {name: peer, port: 7072}
