{{- with $host := include "cairn.consoleHost" . -}}
{{- $key := ternary "console.httpRoute" "console.ingress" (not (empty ($.Values.console.httpRoute).enabled)) -}}
{{- $name := printf "%s-console" (include "cairn.name" $) -}}
{{- $metadata := include "cairn.metadata" (dict "root" $ "component" "gateway") -}}
{{- if not (dig "enabled" true $.Values.console) }}{{ fail (printf "%s.enabled needs console.enabled" $key) }}{{ end -}}
{{- if not $.Values.s3.trustedProxies -}}
  {{- fail (printf "%s.enabled needs s3.trustedProxies: the console accepts a sign-in only if the proxy reports TLS" $key) -}}
{{- end -}}
{{- $isShared := has $host (concat ($.Values.ingress.hosts | default list) (include "cairn.s3Hosts" $ | fromJsonArray)) -}}
{{- range append ($.Values.s3.domains | default list) $.Values.s3.websiteDomain | compact -}}
  {{- if hasSuffix (printf ".%s" .) (printf ".%s" $host) }}{{ $isShared = true }}{{ end -}}
{{- end -}}
{{- if $isShared }}{{ fail (printf "%s.host: %s can serve stored objects. The console needs a host name of its own" $key $host) }}{{ end -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
spec:
  publishNotReadyAddresses: {{ eq $.Values.mode "directories" }}
  selector: {{- include "cairn.selector" (dict "root" $ "component" "gateway") | nindent 4 }}
  ports:
    - {name: console, port: 9002, targetPort: console}
{{- if ($.Values.console.httpRoute).enabled }}
{{- with $.Values.console.httpRoute }}
{{- $parents := .parentRefs | default ($.Values.httpRoute).parentRefs }}
{{- if not $parents }}{{ fail "console.httpRoute.parentRefs is empty: name a Gateway, such as [{name: public, namespace: gateways}]" }}{{ end }}
---
{{ include "cairn.httpRoute" (dict "root" $ "name" $name "port" 9002 "hosts" (list $host) "parentRefs" $parents "settings" .) }}
{{- end }}
{{- end }}
{{- if ($.Values.console.ingress).enabled }}
{{- with $.Values.console.ingress }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  {{- include "cairn.ingressMetadata" (dict "root" $ "settings" .) | nindent 2 }}
spec:
  {{- with .className | default $.Values.ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $host }}]
      {{- with .tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: {{ $name }}, port: {name: console}}}}
{{- end }}
{{- end }}
{{- end }}
