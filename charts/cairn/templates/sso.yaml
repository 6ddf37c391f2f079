{{- if dig "sso" "issuer" "" (.Values.console | default dict) }}
{{- if not (include "cairn.consoleHost" .) }}{{ fail "console.sso.issuer needs console.ingress.enabled or console.httpRoute.enabled: the provider returns to the console's host name" }}{{ end -}}
{{- if not .Values.console.sso.roles }}{{ fail "console.sso.issuer needs console.sso.roles: a person without a role cannot sign in" }}{{ end }}
# Separate from the gateways' ConfigMap, whose changes restart them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-sso-roles
  {{- include "cairn.metadata" (dict "root" . "component" "gateway") | nindent 2 }}
data:
  roles: {{ join "\n" .Values.console.sso.roles | quote }}
{{- end }}
