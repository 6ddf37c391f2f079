{{- /* What the operator and the gateways know each other by. Made once, and left as it is by later upgrades. */ -}}
{{- $name := include "cairn.name" . -}}
{{- $labels := include "cairn.labels" (dict "root" . "component" "admin") -}}
{{- if not .Values.admin.tokenSecret }}
{{- $secret := include "cairn.tokenSecret" . -}}
{{- $found := (lookup "v1" "Secret" .Release.Namespace $secret).data | default dict -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{- $labels | nindent 4 }}
type: Opaque
data:
  tokens: {{ get $found "tokens" | default (randBytes 32 | b64dec | printf "%x" | printf "operator %s\n" | b64enc) }}
{{- end }}
{{- if not .Values.gateway.rootCredentialsSecret }}
{{- $secret := include "cairn.rootSecret" . }}
{{- $found := (lookup "v1" "Secret" .Release.Namespace $secret).data | default dict }}
---
# The key that opens everything. Gateways on clusters take it when they start for the first time, and no other one later.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    # As long as there is the store that it opens.
    helm.sh/resource-policy: keep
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
  labels: {{- $labels | nindent 4 }}
type: kubernetes.io/tls
data:
  {{- if get $found "tls.key" }}
  {{- toYaml $found | nindent 2 }}
  {{- else }}
  {{- $host := printf "%s-admin" $name }}
  {{- /* And that by which it is reached through `kubectl port-forward`. */}}
  {{- $names := list "localhost" $host (printf "%s.%s" $host .Release.Namespace) (printf "%s.%s.svc" $host .Release.Namespace) (printf "%s.%s.svc.cluster.local" $host .Release.Namespace) }}
  {{- $authority := genCA (printf "%s administration" $name) 3650 }}
  {{- $made := genSignedCert $host nil $names 3650 $authority }}
  ca.crt: {{ $authority.Cert | b64enc }}
  tls.crt: {{ $made.Cert | b64enc }}
  tls.key: {{ $made.Key | b64enc }}
  {{- end }}
{{- end }}
