{{/* The pod template of the StatefulSet. */}}
{{- define "assent.pod" -}}
{{- $inside := include "assent.agentsInside" . | fromYaml -}}
metadata:
  labels:
    {{- include "assent.podLabels" (dict "selector" (include "assent.labels" .) "extra" .Values.podLabels) | nindent 4 }}
  annotations:
    checksum/settings: {{ include "assent.settings" . | sha256sum | quote }}
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- if or .Values.kubernetesLogins .Values.zoneLookupImage }}
  serviceAccountName: {{ include "assent.fullname" . }}
  {{- end }}
  automountServiceAccountToken: {{ .Values.kubernetesLogins | default false }}
  # Service links would add variables that start with ASSENT_, the prefix of settings.
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ add .Values.shutdownSeconds 20 }}
  securityContext:
    {{- $security := include "assent.podSecurityContext" . | fromYaml }}
    {{- include "assent.overlay" (list (dict "fsGroupChangePolicy" "OnRootMismatch") $security) | nindent 4 }}
  affinity:
    podAntiAffinity:
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "assent.labels" . | fromYaml)) }}
      {{- if eq .Values.antiAffinity "preferred" }}
      {{- $apart = dict "weight" 100 "podAffinityTerm" $apart }}
      {{- end }}
      {{ .Values.antiAffinity }}DuringSchedulingIgnoredDuringExecution:
        {{- list $apart | toYaml | nindent 8 }}
  {{- include "assent.spread" (dict "constraints" .Values.topologySpreadConstraints "labels" (include "assent.labels" .)) | nindent 2 }}
  {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
  {{- if $value }}
  {{- dict $key $value | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if .Values.zoneLookupImage }}
  initContainers:
    {{- include "assent.zoneLookup" . | nindent 4 }}
  {{- end }}
  containers:
    - name: assent
      image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        {{- include "assent.args" . | nindent 8 }}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: POD_NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        {{- if not (include "assent.ownZone" .) }}
        {{- include "assent.zoneEnv" . | nindent 8 }}
        {{- end }}
        - name: GOMEMLIMIT
          value: {{ include "assent.goMemoryLimit" . }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: https, containerPort: 7070}
        - {name: grpc, containerPort: 7071}
        - {name: peer, containerPort: 7072}
      # A rollout stops at the first pod whose state has diverged, or whose agents do not start. This is not the readiness probe, because
      # one disabled operation would then take every pod out of the Service. The node votes meanwhile, so it must not be restarted.
      startupProbe:
        httpGet: {scheme: HTTPS, port: 7070, path: /readyz/agents}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 1000000
      readinessProbe:
        httpGet: {scheme: HTTPS, port: 7070, path: /readyz}
        # During this delay, DNS caches may still give other nodes this pod's old address, so the next pod
        # must not stop. minReadySeconds cannot ensure that: evictions ignore it, and so do rolling
        # updates of Parallel StatefulSets before Kubernetes 1.34.
        initialDelaySeconds: 30
        periodSeconds: 2
        timeoutSeconds: 2
      # This probe also passes while the node replays its log or waits for other nodes.
      livenessProbe:
        httpGet: {scheme: HTTPS, port: 7070, path: /healthz}
        timeoutSeconds: 5
        failureThreshold: 6
      lifecycle:
        # Wait until the Service stops routing new connections to this pod.
        preStop: {sleep: {seconds: 5}}
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        {{- include "assent.securityContext" $ | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/assent}
        - {name: {{ if .Values.zoneLookupImage }}zoned-{{ end }}settings, mountPath: /etc/assent/settings, readOnly: true}
        - {name: secret, mountPath: /etc/assent/secret, readOnly: true}
        {{- range $service, $agent := $inside }}
        - {name: agent-{{ $service }}, mountPath: /etc/assent/agents/{{ $service }}, readOnly: true}
        {{- if $agent.operations }}
        - {name: operations-{{ $service }}, mountPath: /etc/assent/operations/{{ $service }}, readOnly: true}
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: settings
      configMap:
        name: {{ include "assent.fullname" . }}
    - name: secret
      secret:
        secretName: {{ include "assent.secret" . | quote }}
        defaultMode: 288 # 0440: a node rejects world-readable keys
    {{- range $service, $agent := $inside }}
    - name: agent-{{ $service }}
      secret:
        secretName: {{ quote $agent.secretName }}
        defaultMode: 288
    {{- if $agent.operations }}
    - name: operations-{{ $service }}
      configMap:
        name: {{ $agent.name }}
    {{- end }}
    {{- end }}
    {{- if .Values.zoneLookupImage }}
    {{- include "assent.zoneLookupVolumes" . | nindent 4 }}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
