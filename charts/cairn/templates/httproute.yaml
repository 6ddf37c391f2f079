{{- if (.Values.httpRoute).enabled }}
{{- with .Values.httpRoute -}}
{{- if not .hosts }}{{ fail "httpRoute.hosts is empty: list the host names that S3 clients use" }}{{ end -}}
{{- if not .parentRefs }}{{ fail "httpRoute.parentRefs is empty: name a Gateway, such as [{name: public, namespace: gateways}]" }}{{ end -}}
{{- $hosts := .hosts -}}
{{- with $.Values.s3.websiteDomain }}{{ $hosts = append $hosts (printf "*.%s" .) | uniq }}{{ end -}}
{{- $route := dict "root" $ "name" (include "cairn.name" $) "port" (ternary 443 80 (ne $.Values.s3.tlsSecret "")) "hosts" $hosts -}}
{{ include "cairn.httpRoute" (merge $route (pick . "parentRefs" "annotations")) }}
{{- end }}
{{- end }}
