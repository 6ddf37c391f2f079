{{- if include "cairn.installsCrd" . }}
{{- $group := .Values.operator.apiGroup -}}
{{- $crd := .Files.Get "files/bucket.crd.yaml" | fromYaml -}}
{{- /* Deleting the CRD would delete every Bucket. */ -}}
{{- $_ := set $crd "metadata" (include "cairn.metadata" (dict "root" . "component" "operator" "keep" true) | fromYaml) -}}
{{- $_ := set $crd.metadata "name" (printf "buckets.%s" $group) -}}
{{- $_ := set $crd.spec "group" $group -}}
{{- toYaml $crd }}
{{- end }}
