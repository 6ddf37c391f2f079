{{- /* The labels and annotations of every resource. */ -}}

{{- define "cairn.selector" -}}
app.kubernetes.io/name: cairn
app.kubernetes.io/instance: {{ quote .root.Release.Name }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{- define "cairn.labels" -}}
{{ include "cairn.selector" . }}
app.kubernetes.io/version: {{ include "cairn.labelValue" .root.Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ include "cairn.labelValue" (printf "%s-%s" .root.Chart.Name .root.Chart.Version) }}
{{- end }}

{{- /* Turns a version into a label's value. Flux appends a plus sign and a digest to the chart's. */ -}}
{{- define "cairn.labelValue" -}}
{{ regexReplaceAll "[^A-Za-z0-9._-]" . "_" | trunc 63 | trimAll "._-" | quote }}
{{- end }}

{{- /*
Merges a list of maps into one of strings, in which the last map wins. Helm reads numbers as floats and prints large ones with an
exponent.
*/ -}}
{{- define "cairn.strings" -}}
{{- $strings := dict -}}
{{- range compact . -}}
  {{- range $name, $value := . -}}
    {{- if kindIs "float64" $value }}{{ if eq $value (floor $value) }}{{ $value = int64 $value }}{{ end }}{{ end -}}
    {{- if not (kindIs "invalid" $value) }}{{ $_ := set $strings $name (toString $value) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- toYaml $strings -}}
{{- end }}

{{- /*
The `labels` and `annotations` fields of a resource. Takes `root` and `component`, and optionally more `labels` and `annotations`.
With `keep`, neither Helm nor a GitOps tool deletes the resource.

A StatefulSet needs `keepInArgoCD`. Its claims inherit the label by which Argo CD may track resources, so Argo CD would prune them
once the StatefulSet is gone. The claims cannot get an annotation, because their templates are immutable.

The owner of other resources needs `isOwner`, because Kubernetes would delete them if Argo CD recreated it.
*/ -}}
{{- define "cairn.metadata" -}}
{{- $annotations := include "cairn.strings" (list .root.Values.commonAnnotations .annotations) | fromYaml -}}
{{- if or .keep .keepInArgoCD .isOwner -}}
  {{- $key := "argocd.argoproj.io/sync-options" -}}
  {{- $options := list -}}
  {{- $unsafe := "^(Force|Replace)=" -}}
  {{- if not .isOwner -}}
    {{- $options = list "Prune=false" "Delete=false" -}}
    {{- $unsafe = "^(Prune|Delete|Force|Replace)=" -}}
  {{- end -}}
  {{- range get $annotations $key | nospace | splitList "," | compact -}}
    {{- if not (regexMatch $unsafe .) }}{{ $options = append $options . }}{{ end -}}
  {{- end -}}
  {{- $_ := unset $annotations $key -}}
  {{- with $options }}{{ $_ := set $annotations $key (join "," .) }}{{ end -}}
{{- end -}}
{{- if .keep -}}
  {{- $_ := set $annotations "helm.sh/resource-policy" "keep" -}}
  {{- $_ := set $annotations "kustomize.toolkit.fluxcd.io/prune" "disabled" -}}
{{- end -}}
labels: {{- include "cairn.strings" (list .root.Values.commonLabels (include "cairn.labels" . | fromYaml) .labels) | nindent 2 }}
{{- with $annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* Refuses `labels` that would change what a selector matches, or that Kubernetes rejects. `key` names the value. */ -}}
{{- define "cairn.checkLabels" -}}
{{- $word := "[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?" -}}
{{- range $name, $value := include "cairn.strings" (list .labels) | fromYaml -}}
  {{- if regexMatch `^(app\.kubernetes\.io/(name|instance|component|version|managed-by)$|helm\.sh/chart$|cairn/|cnpg\.io/)` $name -}}
    {{- fail (printf "%s: the label %s is reserved for the chart and CloudNativePG. Use another name" $.key $name) -}}
  {{- end -}}
  {{- if not (regexMatch (printf "^([a-z0-9.-]+/)?%s=(%s)?$" $word $word) (printf "%s=%s" $name $value)) -}}
    {{- fail (printf "%s: %s=%q is not a valid label. Use up to 63 letters and digits, with hyphens, dots or underscores between them" $.key $name $value) -}}
  {{- end -}}
{{- end -}}
{{- end }}
