{{- if .Values.definition.install }}
{{- $group := .Values.operator.apiGroup -}}
{{- $definition := .Files.Get "files/bucket.crd.yaml" | fromYaml -}}
{{- /* Deleting it would delete every Bucket. */ -}}
{{- $_ := set $definition.metadata "annotations" (dict "helm.sh/resource-policy" "keep") -}}
{{- $_ := set $definition.metadata "name" (printf "buckets.%s" $group) -}}
{{- $_ := set $definition.spec "group" $group -}}
{{- toYaml $definition }}
{{- end }}
