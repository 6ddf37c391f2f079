{{- /* The admin token, the root key and the admin certificate. Each is generated once and kept across upgrades. */ -}}
{{- $name := include "cairn.name" . -}}
{{- $metadata := include "cairn.metadata" (dict "root" . "component" "admin") -}}
{{- if not .Values.admin.tokenSecret }}
{{- $secret := include "cairn.tokenSecret" . -}}
{{- $found := (lookup "v1" "Secret" .Release.Namespace $secret).data | default dict -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  {{- $metadata | nindent 2 }}
type: Opaque
data:
  tokens: {{ get $found "tokens" | default (randBytes 32 | b64dec | printf "%x" | printf "operator %s\n" | b64enc) }}
{{- end }}
{{- if not .Values.gateway.rootCredentialsSecret }}
{{- $secret := include "cairn.rootSecret" . }}
{{- $found := (lookup "v1" "Secret" .Release.Namespace $secret).data | default dict }}
---
# The root access key. With mode: clusters, the gateways read it only when they create the store.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  # The store outlives the release, and so must its key.
  {{- include "cairn.metadata" (dict "root" $ "component" "admin" "keep" true) | nindent 2 }}
type: Opaque
data:
  accessKeyID: {{ get $found "accessKeyID" | default (randAlphaNum 20 | upper | b64enc) }}
  secretAccessKey: {{ get $found "secretAccessKey" | default (randAlphaNum 40 | b64enc) }}
{{- end }}
{{- if not .Values.admin.tlsSecret }}
{{- $secret := include "cairn.adminTlsSecret" . }}
{{- $found := (lookup "v1" "Secret" .Release.Namespace $secret).data | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  {{- $metadata | nindent 2 }}
type: kubernetes.io/tls
data:
  {{- if get $found "tls.key" }}
  {{- toYaml $found | nindent 2 }}
  {{- else }}
  {{- $host := printf "%s-admin" $name }}
  {{- /* localhost is for `kubectl port-forward`. */}}
  {{- $names := list "localhost" $host (printf "%s.%s" $host .Release.Namespace) (printf "%s.%s.svc" $host .Release.Namespace) (printf "%s.%s.svc.cluster.local" $host .Release.Namespace) }}
  {{- $ca := genCA (printf "%s administration" $name) 3650 }}
  {{- $certificate := genSignedCert $host nil $names 3650 $ca }}
  ca.crt: {{ $ca.Cert | b64enc }}
  tls.crt: {{ $certificate.Cert | b64enc }}
  tls.key: {{ $certificate.Key | b64enc }}
  {{- end }}
{{- end }}
