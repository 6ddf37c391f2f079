{{- if .Values.operator.enabled }}
{{- $name := printf "%s-operator" (include "cairn.name" .) -}}
{{- $labels := include "cairn.labels" (dict "root" . "component" "operator") -}}
{{- $group := .Values.operator.apiGroup -}}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
---
# The Lease by which one of several works.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [{{ $name }}], verbs: [get, update]}
  # What is to be made has no name yet.
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  # Notes of buckets whose namespace has ended before the gateway could see to them.
  - {apiGroups: [""], resources: [configmaps], verbs: [get, list, create, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: {{- toYaml $subjects | nindent 2 }}
---
# Buckets everywhere, because one whose namespace ends is seen to when that has taken all Roles away. Secrets are another matter.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels: {{- $labels | nindent 4 }}
rules:
  - {apiGroups: [{{ $group }}], resources: [buckets], verbs: [get, list, watch, patch]}
  - {apiGroups: [{{ $group }}], resources: [buckets/status], verbs: [get, patch]}
  - {apiGroups: [""], resources: [namespaces], verbs: [get]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch]}
  # Whether the resource is defined, and whether another program serves it.
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], resourceNames: [buckets.{{ $group }}], verbs: [get]}
  - {apiGroups: [apiregistration.k8s.io], resources: [apiservices], resourceNames: [v1alpha1.{{ $group }}], verbs: [get]}
  {{- if not .Values.operator.watchNamespaces }}
  {{- include "cairn.secrets" . | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-{{ $name }}}
subjects: {{- toYaml $subjects | nindent 2 }}
{{- range .Values.operator.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $.Release.Namespace }}-{{ $name }}
  namespace: {{ . | quote }}
  labels: {{- $labels | nindent 4 }}
rules:
  {{- include "cairn.secrets" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $.Release.Namespace }}-{{ $name }}
  namespace: {{ . | quote }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $.Release.Namespace }}-{{ $name }}}
subjects: {{- toYaml $subjects | nindent 2 }}
{{- end }}
{{- range $role, $verbs := dict "edit" (list "get" "list" "watch" "create" "update" "patch" "delete" "deletecollection") "view" (list "get" "list" "watch") }}
---
# Whoever may {{ $role }} what is in a namespace may do so with its buckets.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $.Release.Namespace }}-{{ include "cairn.name" $ }}-buckets-{{ $role }}
  labels:
    {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-{{ $role }}: "true"
rules:
  - {apiGroups: [{{ $group }}], resources: [buckets], verbs: {{ toJson $verbs }}}
{{- end }}
{{- end }}

{{- define "cairn.secrets" -}}
- {apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create, patch, delete]}
{{- end }}
