{{- if .Values.ingress.enabled }}
{{- with .Values.ingress -}}
{{- $port := include "cairn.s3Port" $ -}}
{{- $hosts := .hosts -}}
{{- $tls := list -}}
{{- with .tlsSecret }}{{ $tls = list (dict "secretName" . "hosts" $hosts) }}{{ end -}}
{{- with $.Values.s3.websiteDomain -}}
  {{- $host := printf "*.%s" . -}}
  {{- $secret := $.Values.ingress.websiteTlsSecret | default $.Values.ingress.tlsSecret -}}
  {{- if $secret }}{{ $tls = append $tls (dict "secretName" $secret "hosts" (list $host)) }}{{ end -}}
  {{- $hosts = append $hosts $host | uniq -}}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "cairn.name" $ }}
  {{- include "cairn.ingressMetadata" (dict "root" $ "settings" .) | nindent 2 }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with $tls }}
  tls: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- range $hosts }}
    - host: {{ . | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: {{ include "cairn.name" $ }}, port: {number: {{ $port }}}}}
    {{- end }}
{{- end }}
{{- end }}
