{{/*
The agents inside the nodes, as a YAML map from each service to its values, with the port and the name of its Secret
filled in.
*/}}
{{- define "assent.agentsInside" -}}
{{- $inside := dict -}}
{{- $ports := dict "7070" "the node" "7071" "the node" "7072" "the node" -}}
{{- range $service, $agent := .Values.agents -}}
  {{- if $agent.inside -}}
    {{- range keys (omit $agent "kind" "inside" "port" "operations" "settings" "secretName") -}}
      {{- fail (printf "agents.%s.%s is only for an agent with pods of its own: leave it out" $service .) -}}
    {{- end -}}
    {{- $port := $agent.port | default 7081 | int | toString -}}
    {{- with get $ports $port -}}
      {{- fail (printf "agents.%s would listen on port %s, as %s does: give it another agents.%s.port" $service $port . $service) -}}
    {{- end -}}
    {{- $_ := set $ports $port $service -}}
    {{- $name := printf "%s-agent-%s" (include "assent.fullname" $) $service -}}
    {{- $_ := set $inside $service (merge (dict "name" $name "port" $port "secretName" ($agent.secretName | default $name)) $agent) -}}
  {{- else if $agent.port -}}
    {{- fail (printf "agents.%s.port is only for an agent inside the nodes: leave it out" $service) -}}
  {{- end -}}
{{- end -}}
{{- toYaml $inside -}}
{{- end }}

{{/* The nodes' configuration file. Each agent is advertised at its own pod's name, because it listens on all addresses. */}}
{{- define "assent.settings" -}}
{{- $list := list -}}
{{- range $service, $agent := include "assent.agentsInside" . | fromYaml -}}
  {{- $flags := dict "service" $service "listen" (printf ":%s" $agent.port) "dsn-file" (printf "/etc/assent/agents/%s/dsn" $service) -}}
  {{- if $agent.operations -}}
    {{- $_ := set $flags "operations" (printf "/etc/assent/operations/%s/operations.yaml" $service) -}}
  {{- end -}}
  {{- range $flag, $value := $agent.settings -}}
    {{- if eq $flag "dsn" -}}
      {{- fail (printf "agents.%s.settings.dsn would expose the password: put the DSN into the agent's Secret" $service) -}}
    {{- else if or (hasKey $flags $flag) (has $flag (list "advertise" "instance")) -}}
      {{- fail (printf "agents.%s.settings.%s is a flag that the chart sets: leave it out" $service $flag) -}}
    {{- end -}}
    {{- $_ := set $flags $flag $value -}}
  {{- end -}}
  {{- $list = append $list (dict $agent.kind $flags) -}}
{{- end -}}
{{- toYaml (empty $list | ternary .Values.settings (merge (dict "agents" $list) .Values.settings)) -}}
{{- end }}
