{{- /* The certificates of the SeaweedFS clusters that the chart runs. The operator keeps them (ADR 124). */ -}}

{{- /* Each such zone with its Secret and its Services, as a JSON list. Takes the root. */ -}}
{{- define "cairn.tlsZones" -}}
{{- $zones := list -}}
{{- range ternary .Values.clusters.zones list (eq .Values.mode "clusters") -}}
  {{- if not .masters -}}
    {{- $prefix := printf "%s-%s" (include "cairn.name" $) .name -}}
    {{- $secret := include "cairn.zoneSecret" (dict "root" $ "zone" .) -}}
    {{- $zones = append $zones (dict "name" .name "secret" $secret "services" (list (print $prefix "-master") (print $prefix "-volume"))) -}}
  {{- end -}}
{{- end -}}
{{- toJson $zones -}}
{{- end }}

{{- /* Takes `root` and `zone`. */ -}}
{{- define "cairn.zoneSecret" -}}
{{ include "cairn.name" .root }}-{{ .zone.name }}-certificates
{{- end }}

{{- /* The operator's option --chart-seaweedfs. Takes the root. */ -}}
{{- define "cairn.chartSeaweedfs" -}}
{{- $option := dict "zones" (include "cairn.tlsZones" . | fromJsonArray) -}}
{{- range $key, $component := dict "selector" "seaweedfs" "gateways" "gateway" -}}
  {{- $selector := list -}}
  {{- range $label, $value := include "cairn.selector" (dict "root" $ "component" $component) | fromYaml -}}
    {{- $selector = append $selector (print $label "=" $value) -}}
  {{- end -}}
  {{- $_ := set $option $key (join "," $selector) -}}
{{- end -}}
{{- $metadata := include "cairn.generatedMetadata" . | fromJson -}}
{{- $_ := set $metadata.labels "app.kubernetes.io/component" "seaweedfs" -}}
{{- /* Kubernetes expands $(NAME) in arguments. */ -}}
{{- set $option "metadata" $metadata | toJson | replace "$" "$$" -}}
{{- end }}
