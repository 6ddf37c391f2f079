{{- /* A hook stops an unsafe installation or upgrade before anything is applied (ADR 121). */ -}}
{{- if include "cairn.runsCheckHook" . }}
{{- $arguments := list "chart-check" (print "--plan=" (include "cairn.plan" . | fromYaml | toJson)) }}
{{ include "cairn.hook" (dict "root" . "component" "check" "events" "pre-install,pre-upgrade" "arguments" $arguments "rules" (include "cairn.checkRules" . | fromYaml) "retries" 0) }}
{{- end }}
