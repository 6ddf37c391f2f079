{{- /*
Refuses resources that a LimitRange of the namespace makes invalid. The API server would accept the workload and reject its pods. A
container without a limit gets the LimitRange's default, and a request above the limit is invalid.
*/ -}}
{{- define "cairn.checkLimitRanges" -}}
{{- $values := .Values -}}
{{- $catalog := $values.clusters.cloudNativePG -}}
{{- $containers := dict "gateway.resources" $values.gateway.resources -}}
{{- if or $values.operator.enabled (include "cairn.generatedSecrets" .) (include "cairn.runsCheckHook" .) }}{{ $_ := set $containers "operator.resources" $values.operator.resources }}{{ end -}}
{{- if ($values.cosi).enabled }}{{ $_ := set $containers "cosi.resources" $values.cosi.resources }}{{ end -}}
{{- if include "cairn.hasSeaweedfs" . }}{{ $_ := set $containers "clusters.seaweedfs.resources" $values.clusters.seaweedfs.resources }}{{ end -}}
{{- $ranges := (lookup "v1" "LimitRange" .Release.Namespace "").items -}}
{{- if and $ranges (include "cairn.hasDatabase" .) -}}
  {{- $_ := set $containers "clusters.cloudNativePG.resources" (include "cairn.databaseSpec" . | fromYaml).resources -}}
  {{- with include "cairn.backup" . | fromYaml }}{{ if .destination }}{{ $_ := set $containers "clusters.cloudNativePG.backup.resources" .resources }}{{ end }}{{ end -}}
{{- end -}}
{{- if and $ranges (include "cairn.installsFunctions" .) -}}
  {{- $_ := set $containers "kubectl.resources" (include "cairn.execResources" . | fromYaml) -}}
{{- end -}}
{{- range $range := $ranges -}}
  {{- $problems := list -}}
  {{- range $rule := (.spec).limits -}}
    {{- if eq .type "Container" -}}
      {{- range $key, $resources := $containers -}}
        {{- range $name := list "cpu" "memory" -}}
          {{- $request := get (($resources).requests | default dict) $name -}}
          {{- $limit := get (($resources).limits | default dict) $name -}}
          {{- $default := get ($rule.default | default dict) $name -}}
          {{- $most := get ($rule.max | default dict) $name -}}
          {{- $least := get ($rule.min | default dict) $name -}}
          {{- if and (not $limit) (include "cairn.exceeds" (list $request $default)) -}}
            {{- $problems = append $problems (printf "set %s.limits.%s, because the request of %v exceeds the default limit of %v" $key $name $request $default) -}}
          {{- else if include "cairn.exceeds" (list $limit $most) -}}
            {{- $problems = append $problems (printf "lower %s.limits.%s to %v" $key $name $most) -}}
          {{- else if include "cairn.exceeds" (list $least $request) -}}
            {{- $problems = append $problems (printf "raise %s.requests.%s to %v" $key $name $least) -}}
          {{- end -}}
        {{- end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- if $problems -}}
    {{- fail (printf "the LimitRange %s would reject the pods: %s. See docs/how-to/kubernetes-platforms.md#limitranges" $range.metadata.name (join "; " $problems)) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- /* Whether a list has two quantities, and the first is larger. */ -}}
{{- define "cairn.exceeds" -}}
{{- if and (first .) (last .) -}}
  {{- if gt (include "cairn.quantity" (first .) | float64) (include "cairn.quantity" (last .) | float64) }}yes{{ end -}}
{{- end -}}
{{- end }}
