{{- /*
A hook that runs `cairn`, with its service account. Takes `root`, `component`, Helm's `events`, the command's `arguments`, its
`retries`, and its `rules` by the kind of role.
*/ -}}
{{- define "cairn.hook" -}}
{{- $name := printf "%s-%s" (include "cairn.name" .root) .component -}}
{{- $hook := dict "helm.sh/hook" .events "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
{{- $metadata := include "cairn.metadata" (dict "root" .root "component" .component "annotations" (merge (dict "helm.sh/hook-weight" "-1") $hook)) -}}
{{- $pod := include "cairn.hookPod" (dict "root" .root "component" .component "name" $name "arguments" .arguments) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
{{- range $kind, $rules := .rules }}
{{- $role := ternary $name (printf "%s-%s" $.root.Release.Namespace $name) (eq $kind "Role") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $role }}
  {{- $metadata | nindent 2 }}
rules: {{- toYaml $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $role }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.root.Release.Namespace | quote }}}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod template is immutable, and `kubectl apply` does not delete a hook.
  name: {{ $name }}-{{ sha256sum $pod | trunc 8 }}
  {{- include "cairn.metadata" (dict "root" .root "component" .component "annotations" (merge (dict "helm.sh/hook-output-log-policy" "hook-failed") $hook)) | nindent 2 }}
spec:
  backoffLimit: {{ .retries }}
  # Otherwise Argo CD would wait forever for a pod whose image does not exist.
  activeDeadlineSeconds: 900
  ttlSecondsAfterFinished: 900
  template: {{- $pod | nindent 4 }}
{{- end }}

{{- /* Takes `root`, `component`, its service account's `name` and the command's `arguments`. */ -}}
{{- define "cairn.hookPod" -}}
{{- $pod := dict "root" .root "component" .component "usesApi" true -}}
metadata: {{- include "cairn.podMetadata" $pod | nindent 2 }}
spec:
  serviceAccountName: {{ .name }}
  enableServiceLinks: false
  restartPolicy: Never
  {{- include "cairn.podSpec" $pod | nindent 2 }}
  containers:
    - name: {{ .component }}
      image: {{ include "cairn.image" .root }}
      imagePullPolicy: {{ .root.Values.image.pullPolicy }}
      args: {{ toJson .arguments }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources: {{- toYaml .root.Values.operator.resources | nindent 8 }}
      securityContext: {{- include "cairn.containerSecurity" $pod | nindent 8 }}
{{- end }}
