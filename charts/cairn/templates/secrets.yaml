{{- /*
A hook generates the root key, the admin token and the admin certificate in the cluster, so that no rendering holds or changes them
(ADR 116).
*/ -}}
{{- if include "cairn.runsSecretsHook" . }}
{{- $name := printf "%s-secrets" (include "cairn.name" .) -}}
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
{{- /* The run after an installation makes the new Service the owner of the token and the certificate. */ -}}
{{- $hook := dict "helm.sh/hook" "pre-install,post-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
{{- $metadata := include "cairn.metadata" (dict "root" . "component" "secrets" "annotations" (merge (dict "helm.sh/hook-weight" "-1") $hook)) -}}
{{- $pod := include "cairn.secretsPod" (dict "root" . "name" $name "arguments" $arguments) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ toJson $names }}, verbs: [get, create, patch]}
  {{- with $owned }}
  # OpenShift lets a client set an object's owner only if the client may delete the object.
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ toJson . }}, verbs: [delete]}
  - {apiGroups: [""], resources: [services], resourceNames: [{{ $service }}], verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod template is immutable, and `kubectl apply` does not delete a hook.
  name: {{ $name }}-{{ sha256sum $pod | trunc 8 }}
  {{- include "cairn.metadata" (dict "root" . "component" "secrets" "annotations" (merge (dict "helm.sh/hook-output-log-policy" "hook-failed") $hook)) | nindent 2 }}
spec:
  backoffLimit: 3
  # Otherwise Argo CD would wait forever for a pod whose image does not exist.
  activeDeadlineSeconds: 900
  ttlSecondsAfterFinished: 900
  template: {{- $pod | nindent 4 }}
{{- end }}
