{{/* Identifies the pod template, so that an upgrade can detect whether it restarts the pods. */}}
{{- define "assent.podChecksum" -}}
{{ include "assent.pod" . | fromYaml | toJson | sha256sum }}
{{- end }}

{{/*
Fails an upgrade that would delete a ready pod while another is down. The controller replaces pods from
the highest ordinal down, and waits only for those that it has already visited. So unready pods are
harmless if they have the highest ordinals, which is also how a bad image gets replaced.

lookup finds nothing in `helm template`, and `helm rollback` renders no templates.
*/}}
{{- define "assent.checkUpgrade" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "assent.fullname" .) -}}
{{- if and $live (ne (int .Values.unsafeUpgradeRevision) (int .Release.Revision)) -}}
  {{- $restarts := ne (dig "metadata" "annotations" "checksum/pod" "" $live) (include "assent.podChecksum" .) -}}
  {{- $degraded := lt (dig "status" "readyReplicas" 0 $live | int) (int $live.spec.replicas) -}}
  {{- if and $restarts $degraded -}}
    {{- $down := "" -}}
    {{- range until (min $live.spec.replicas .Values.replicas | int) -}}
      {{- $name := printf "%s-%d" (include "assent.fullname" $) . -}}
      {{- $ready := false -}}
      {{- range lookup "v1" "Pod" $.Release.Namespace $name | dig "status" "conditions" list -}}
        {{- $ready = or $ready (and (eq .type "Ready") (eq .status "True")) -}}
      {{- end -}}
      {{- if not $ready -}}
        {{- $down = $name -}}
      {{- else if $down -}}
        {{- fail (printf "%s is not ready, and this upgrade would also stop %s, which can cost the quorum. Repair %s first. To upgrade anyway, add --set unsafeUpgradeRevision=%d (see \"Upgrade\" in the chart's README)" $down $name $down (int $.Release.Revision)) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}
