{{- if include "cairn.installsCrd" . }}
{{- $group := .Values.operator.apiGroup -}}
{{- $crd := .Files.Get "files/bucket.crd.yaml" | fromYaml -}}
{{- /* Deleting the CRD would delete every Bucket. */ -}}
{{- $_ := set $crd.metadata "annotations" (dict "helm.sh/resource-policy" "keep") -}}
{{- $_ := set $crd.metadata "name" (printf "buckets.%s" $group) -}}
{{- $_ := set $crd.spec "group" $group -}}
{{- toYaml $crd }}
{{- end }}
