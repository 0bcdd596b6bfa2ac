{{/* The defaults are here, because `helm upgrade --reuse-values` ignores new entries of values.yaml. */}}
{{- define "assent.podSecurityContext" -}}
{{- $defaults := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- $ids := not .Values.platformAssignsIDs | ternary (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) dict -}}
{{- include "assent.overlay" (list $defaults $ids .Values.podSecurityContext) -}}
{{- end }}

{{- define "assent.securityContext" -}}
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- include "assent.overlay" (list $defaults .Values.securityContext) -}}
{{- end }}

{{/* Combines a list of maps. A later field replaces an earlier one, even if it is false or 0. Null fields are skipped. */}}
{{- define "assent.overlay" -}}
{{- $result := dict -}}
{{- range . -}}
  {{- range $field, $value := . -}}
    {{- if not (kindIs "invalid" $value) -}}
      {{- $_ := set $result $field $value -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toYaml $result -}}
{{- end }}
