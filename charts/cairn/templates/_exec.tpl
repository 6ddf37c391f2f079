{{- /* A Job that runs one command in another pod of the release, for what only a local user may do. */ -}}

{{- /* A Job's pod template. Takes `root`, `component`, `restartPolicy`, its service account's `name` and the command's `arguments`. */ -}}
{{- define "cairn.execPod" -}}
{{- $pod := dict "root" .root "component" .component "usesApi" true -}}
{{- $settings := .root.Values.kubectl | default dict -}}
metadata: {{- include "cairn.podMetadata" $pod | nindent 2 }}
spec:
  serviceAccountName: {{ .name }}
  enableServiceLinks: false
  restartPolicy: {{ .restartPolicy }}
  {{- include "cairn.podSpec" $pod | nindent 2 }}
  containers:
    - name: kubectl
      image: {{ include "cairn.imageReference" (dict "root" .root "image" ($settings.image | default "registry.k8s.io/kubectl:v1.34.3")) }}
      command: [kubectl, exec]
      args: {{ toJson .arguments }}
      resources: {{- include "cairn.execResources" .root | nindent 8 }}
      securityContext: {{- include "cairn.containerSecurity" $pod | nindent 8 }}
{{- end }}

{{- define "cairn.execResources" -}}
{{- $defaults := dict "requests" (dict "cpu" "10m" "memory" "64Mi") "limits" (dict "cpu" "250m" "memory" "128Mi") -}}
{{- mergeOverwrite $defaults ((.Values.kubectl).resources | default dict) | toYaml -}}
{{- end }}

{{- /* The service account of such a Job. Takes `root`, `component`, `name`, the names of the `pods` and optionally more `rules`. */ -}}
{{- define "cairn.execAccount" -}}
{{- $metadata := include "cairn.metadata" (pick . "root" "component") -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .name }}
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .name }}
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson .pods }}, verbs: [get]}
  - {apiGroups: [""], resources: [pods/exec], resourceNames: {{ toJson .pods }}, verbs: [get, create]}
  {{- with .rules }}{{ toYaml . | nindent 2 }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .name }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .name }}, namespace: {{ .root.Release.Namespace | quote }}}
{{- end }}
