{{/*
The given topology spread constraints, plus one for zones unless they have their own. It is only a preference: a
requirement would leave a pod pending if its machine has no zone label, or its volume is in a zone that is already full.
*/}}
{{- define "assent.spread" -}}
{{- $key := "topology.kubernetes.io/zone" -}}
{{- $constraints := .constraints | default list -}}
{{- $zoned := false -}}
{{- range $constraints -}}
  {{- $zoned = or $zoned (eq (.topologyKey | default "") $key) -}}
{{- end -}}
{{- if not $zoned -}}
  {{- $selector := dict "matchLabels" (fromYaml .labels) -}}
  {{- $constraints = append $constraints (dict "maxSkew" 1 "topologyKey" $key "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" $selector) -}}
{{- end -}}
{{- dict "topologySpreadConstraints" $constraints | toYaml -}}
{{- end }}

{{/*
From 1.35 on, Kubernetes copies this label from the machine to the pod. Without it the variable is blank, which counts as
unset. A variable also suits older images, which would reject the flag.
*/}}
{{- define "assent.zoneEnv" -}}
- name: ASSENT_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- end }}

{{/*
An init container that copies the settings, and adds the zone of the pod's machine. It runs once for each pod, so a node
that restarts does not depend on the API server. If the request fails, the pod waits rather than start without a zone.
*/}}
{{- define "assent.zoneLookup" -}}
- name: zone-lookup
  image: {{ .Values.zoneLookupImage | quote }}
  command:
    - sh
    - -ec
    - |
      machine=$(curl --fail --silent --show-error --max-time 30 --cacert /lookup/ca.crt \
        --header "Authorization: Bearer $(cat /lookup/token)" "https://kubernetes.default.svc/api/v1/nodes/$MACHINE?pretty=true")
      zone=$(printf '%s\n' "$machine" | sed -n 's|^ *"topology.kubernetes.io/zone": "\(.*\)".*|\1|p' | head -n 1)
      sed '/^{}$/d' /original/assent.yaml > /zoned/assent.yaml
      echo "zone: \"$zone\"" | tee -a /zoned/assent.yaml
  env:
    - name: MACHINE
      valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
  terminationMessagePolicy: FallbackToLogsOnError
  # The same as the node's, so that the pod keeps its quality of service class and needs no more room.
  resources:
    {{- toYaml .Values.resources | nindent 4 }}
  securityContext:
    {{- include "assent.securityContext" $ | nindent 4 }}
  volumeMounts:
    - {name: settings, mountPath: /original, readOnly: true}
    - {name: zoned-settings, mountPath: /zoned}
    - {name: zone-lookup, mountPath: /lookup, readOnly: true}
{{- end }}

{{- define "assent.zoneLookupVolumes" -}}
- name: zoned-settings
  emptyDir: {}
- name: zone-lookup
  projected:
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt}
{{- end }}

{{/* Not empty if the values name the nodes' zone themselves. */}}
{{- define "assent.ownZone" -}}
{{- if hasKey .Values.settings "zone" }}true{{ end -}}
{{- range .Values.extraEnv }}{{ if eq (.name | default "") "ASSENT_ZONE" }}true{{ end }}{{ end -}}
{{- end }}
