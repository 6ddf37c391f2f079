{{- /*
A hook generates the root key, the admin token and the admin certificate in the cluster, so that no rendering holds or changes them
(ADR 116).
*/ -}}
{{- if include "cairn.runsSecretsHook" . }}
{{- $service := printf "%s-admin" (include "cairn.name" .) -}}
{{- $names := list -}}
{{- $owned := list -}}
{{- $arguments := list "chart-secrets" (print "--admin-service=" $service) -}}
{{- range include "cairn.generatedSecrets" . | fromYamlArray -}}
  {{- $names = append $names .name -}}
  {{- if .isOwned }}{{ $owned = append $owned .name }}{{ end -}}
  {{- $arguments = append $arguments (printf "--%s=%s" .flag .name) -}}
{{- end -}}
{{- /* Kubernetes expands $(NAME) in arguments. */ -}}
{{- $arguments = append $arguments (print "--metadata=" (include "cairn.generatedMetadata" . | replace "$" "$$")) -}}
{{- $rules := list (dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" $names "verbs" (list "get" "create" "patch")) -}}
{{- with $owned -}}
  {{- /* OpenShift lets a client set an object's owner only if the client may delete the object. */ -}}
  {{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" . "verbs" (list "delete")) -}}
  {{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "services") "resourceNames" (list $service) "verbs" (list "get")) -}}
{{- end -}}
{{- /* The run after an installation makes the new Service the owner of the token and the certificate. */}}
{{ include "cairn.hook" (dict "root" . "component" "secrets" "events" "pre-install,post-install,pre-upgrade" "arguments" $arguments "rules" (dict "Role" $rules) "retries" 3) }}
{{- end }}
