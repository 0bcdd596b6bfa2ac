{{- range $service, $agent := .Values.agents }}
{{- $name := printf "%s-agent-%s" $.Release.Name $service }}
{{- if gt (len $name) 63 }}
  {{- fail (printf "agents.%s would have the name %s, which is longer than 63 characters: shorten it" $service $name) }}
{{- end }}
{{- $scope := dict "root" $ "name" $name "service" $service "agent" $agent }}
{{- $args := include "assent.agentArgs" $scope }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "assent.agentLabels" $scope | nindent 4 }}
spec:
  selector:
    {{- include "assent.agentLabels" $scope | nindent 4 }}
  ports:
    - {name: https, port: 7081}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "assent.agentLabels" $scope | nindent 4 }}
spec:
  replicas: 1
  # A branch that is open between calls lives in one process, so calls must not be spread over two pods.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "assent.agentLabels" $scope | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "assent.agentLabels" $scope | nindent 8 }}
      {{- with $agent.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      # Service links would add variables that start with ASSENT_, the prefix of settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      {{- range $key, $value := merge (pick $agent "nodeSelector" "tolerations") (pick $.Values "imagePullSecrets") }}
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
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: https, containerPort: 7081}
          # An agent responds only once it has reached its server. A liveness probe would restart it while it waits.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: 7081, path: /healthz}
            periodSeconds: 2
            timeoutSeconds: 2
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            {{- $agent.resources | default (dict "requests" (dict "cpu" "100m") "limits" (dict "memory" "512Mi")) | toYaml | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secret, mountPath: /etc/assent/secret, readOnly: true}
      volumes:
        - name: secret
          secret:
            secretName: {{ $agent.secretName | default $name | quote }}
            defaultMode: 288 # 0440: an agent rejects world-readable keys
{{- end }}
