{{- if (.Values.httpRoute).enabled }}
{{- with .Values.httpRoute -}}
{{- if not .hosts }}{{ fail "httpRoute.hosts is empty: list the host names that S3 clients use" }}{{ end -}}
{{- if not .parentRefs }}{{ fail "httpRoute.parentRefs is empty: name a Gateway, such as [{name: public, namespace: gateways}]" }}{{ end -}}
{{- $hosts := .hosts -}}
{{- with $.Values.s3.websiteDomain }}{{ $hosts = append $hosts (printf "*.%s" .) | uniq }}{{ end -}}
{{ include "cairn.httpRoute" (dict "root" $ "name" (include "cairn.name" $) "port" (include "cairn.s3Port" $) "hosts" $hosts "parentRefs" .parentRefs "settings" .) }}
{{- end }}
{{- end }}
