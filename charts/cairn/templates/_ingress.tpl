{{- /* The host names under which an Ingress or an HTTPRoute serves S3, as JSON. */ -}}
{{- define "cairn.s3Hosts" -}}
{{- $hosts := list -}}
{{- range list .Values.ingress .Values.httpRoute | compact }}{{ if .enabled }}{{ $hosts = concat $hosts (.hosts | default list) }}{{ end }}{{ end -}}
{{- toJson $hosts -}}
{{- end }}

{{- /* The console's host name, if an Ingress or an HTTPRoute exposes it. */ -}}
{{- define "cairn.consoleHost" -}}
{{- $hosts := list -}}
{{- range $kind, $settings := pick (.Values.console | default dict) "ingress" "httpRoute" -}}
  {{- if ($settings).enabled -}}
    {{- $hosts = append $hosts (required (printf "console.%s.host is empty: set the console's host name" $kind) $settings.host) -}}
  {{- end -}}
{{- end -}}
{{- if gt (len (uniq $hosts)) 1 }}{{ fail "console.ingress.host and console.httpRoute.host differ, but the console has one host name" }}{{ end -}}
{{- first $hosts | default "" -}}
{{- end }}

{{- /* An HTTPRoute to the Service of the same name. Takes `root`, `name`, `port`, `hosts`, `parentRefs` and `annotations`. */ -}}
{{- define "cairn.httpRoute" -}}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ .name }}
  labels: {{- include "cairn.labels" (dict "root" .root "component" "gateway") | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs: {{- toYaml .parentRefs | nindent 4 }}
  hostnames: {{ toJson .hosts }}
  rules:
    - backendRefs: [{name: {{ .name }}, port: {{ .port }}}]
      # This limits the whole transfer and not a pause in it, so any value would end some large upload or download.
      timeouts: {request: 0s}
{{- end }}

{{- /* The annotations of an Ingress. Takes `root`, and `own` with those that the administrator set. */ -}}
{{- define "cairn.ingressAnnotations" -}}
{{- /* The proxy must outwait a request that waits for a PostgreSQL primary. */ -}}
{{- $timeout := include "cairn.primaryWaitSeconds" .root | int | add 30 | max 300 | toString -}}
{{- /* Streams bodies of any size in both directions. */ -}}
{{- $nginx := dict "proxy-body-size" "0" "proxy-request-buffering" "off" "proxy-buffering" "off" "proxy-http-version" "1.1" "proxy-read-timeout" $timeout "proxy-send-timeout" $timeout "backend-protocol" (ternary "HTTPS" "HTTP" (ne .root.Values.s3.tlsSecret "")) -}}
{{- $annotations := dict -}}
{{- range $name, $value := $nginx }}{{ $_ := set $annotations (printf "nginx.ingress.kubernetes.io/%s" $name) $value }}{{ end -}}
{{- merge (deepCopy (.own | default dict)) $annotations | toYaml -}}
{{- end -}}
