{{- range $service, $agent := .Values.agents }}
{{- $name := printf "%s-agent-%s" (include "assent.fullname" $) $service }}
{{- /* Kubernetes appends a hash of 11 characters to a StatefulSet's name, in a label. */}}
{{- if gt (len $name) 52 }}
  {{- fail (printf "agents.%s would have the name %s, which is longer than 52 characters: shorten it" $service $name) }}
{{- end }}
{{- $scope := dict "root" $ "name" $name "service" $service "agent" $agent }}
{{- $labels := include "assent.agentLabels" $scope }}
{{- $args := include "assent.agentArgs" $scope }}
{{- with $agent.operations }}
  {{- if not (has $agent.kind (list "postgres" "mysql")) }}
    {{- fail (printf "agents.%s.operations is only for the kinds postgres and mysql: leave it out" $service) }}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
data:
  operations.yaml: {{ toJson . }}
{{- end }}
{{- if not $agent.inside }}
{{- /* Not a default: Kubernetes never evicts a pod with two budgets, and `helm template` cannot see the user's own. */}}
{{- if and $agent.disruptionBudget (gt (int $agent.replicas) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  # Pods that wait for their database are not ready, and must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  # Each pod registers its own DNS name, because a branch that is open between calls lives in one process.
  clusterIP: None
  # An agent registers before Kubernetes has found it ready.
  publishNotReadyAddresses: true
  selector:
    {{- $labels | nindent 4 }}
  ports:
    - {name: https, port: 7081}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  replicas: {{ $agent.replicas | default 1 }}
  serviceName: {{ $name }}
  # With OrderedReady, a pod that never became ready would block the update that corrects its settings.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "assent.podLabels" (dict "selector" $labels "extra" $agent.podLabels) | nindent 8 }}
      {{- with $agent.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      # Service links would add variables that start with ASSENT_, the prefix of settings.
      enableServiceLinks: false
      securityContext:
        {{- include "assent.podSecurityContext" $ | nindent 8 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- $labels | nindent 20 }}
      {{- include "assent.spread" (dict "constraints" $agent.topologySpreadConstraints "labels" $labels) | nindent 6 }}
      {{- range $key, $value := merge (pick $agent "nodeSelector" "tolerations" "priorityClassName") (pick $.Values "imagePullSecrets") }}
      {{- if $value }}
      {{- dict $key $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      containers:
        - name: agent
          image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag }}"
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args:
            {{- $args | nindent 12 }}
            {{- range $flag, $value := $agent.settings }}
              {{- if eq $flag "dsn" }}
                {{- fail (printf "agents.%s.settings.dsn would expose the password: put the DSN into the agent's Secret" $service) }}
              {{- else if contains (printf "- --%s=" $flag) $args }}
                {{- fail (printf "agents.%s.settings.%s is a flag that the chart sets: leave it out" $service $flag) }}
              {{- end }}
            - {{ printf "--%s=%s" $flag (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- include "assent.zoneEnv" . | nindent 12 }}
          ports:
            - {name: https, containerPort: 7081}
          # An agent responds only once it has reached its server. A liveness probe would restart it while it waits.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: 7081, path: /healthz}
            # As for the nodes: the next pod must not stop while DNS caches still have this pod's old address.
            initialDelaySeconds: 30
            periodSeconds: 2
            timeoutSeconds: 2
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            {{- $agent.resources | default (dict "requests" (dict "cpu" "100m") "limits" (dict "memory" "512Mi")) | toYaml | nindent 12 }}
          securityContext:
            {{- include "assent.securityContext" $ | nindent 12 }}
          volumeMounts:
            - {name: secret, mountPath: /etc/assent/secret, readOnly: true}
            {{- if $agent.operations }}
            - {name: operations, mountPath: /etc/assent/operations, readOnly: true}
            {{- end }}
      volumes:
        - name: secret
          secret:
            secretName: {{ $agent.secretName | default $name | quote }}
            defaultMode: 288 # 0440: an agent rejects world-readable keys
        {{- if $agent.operations }}
        - name: operations
          configMap:
            name: {{ $name }}
        {{- end }}
{{- end }}
{{- end }}
