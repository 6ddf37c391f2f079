{{- if .Values.operator.enabled }}
{{- $name := printf "%s-operator" (include "cairn.name" .) -}}
{{- $metadata := include "cairn.metadata" (dict "root" . "component" "operator") -}}
{{- $group := .Values.operator.apiGroup -}}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
---
# Leader election and cleanup records, in the release namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [{{ $name }}], verbs: [get, update]}
  # RBAC cannot restrict create by resource name.
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  # Cleanup records for buckets whose namespace was deleted before the gateway could delete them.
  - {apiGroups: [""], resources: [configmaps], verbs: [get, list, create, delete]}
  {{- with include "cairn.tlsZones" . | fromJsonArray }}
  # SeaweedFS's certificates, and the restart of a zone in which only some pods have them.
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ range . }}{{ .secret }}, {{ end }}], verbs: [get, create, patch]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  {{- end }}
  {{- if include "cairn.hasDatabase" . }}
  # Early failover. RBAC cannot select the catalog's pods by label, and their names are not known in advance.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ include "cairn.databaseName" . }}-failover], verbs: [update]}
  - {apiGroups: [postgresql.cnpg.io], resources: [clusters], resourceNames: [{{ include "cairn.databaseName" . | quote }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [{{ include "cairn.databaseName" . | quote }}], verbs: [get, update]}
  {{- /* Whoever can patch a pod can run code in it. `auto` allows that only if the operator can read these Secrets anyway. */}}
  {{- $repairs := dig "repairStandbys" "auto" .Values.clusters.cloudNativePG | toString }}
  {{- $watched := .Values.operator.watchNamespaces | default (list .Release.Namespace) }}
  {{- if or (eq $repairs "true") (and (eq $repairs "auto") (has .Release.Namespace $watched)) }}
  # An annotation on a pod makes CloudNativePG clone that standby.
  - {apiGroups: [""], resources: [pods], verbs: [patch]}
  # These rewind a diverged standby that CloudNativePG has stopped, and let it start again.
  - {apiGroups: [""], resources: [pods/ephemeralcontainers], verbs: [patch]}
  - {apiGroups: [postgresql.cnpg.io], resources: [clusters/status], resourceNames: [{{ include "cairn.databaseName" . | quote }}], verbs: [patch]}
  {{- end }}
  # This Service has CloudNativePG's version.
  - {apiGroups: [""], resources: [services], resourceNames: [{{ include "cairn.databaseName" . }}-rw], verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: {{- toYaml $subjects | nindent 2 }}
---
# Access to Buckets is always cluster-wide, because a terminating namespace loses its Roles before its Buckets are finalized.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [{{ $group }}], resources: [buckets], verbs: [get, list, watch, patch]}
  - {apiGroups: [{{ $group }}], resources: [buckets/status], verbs: [get, patch]}
  - {apiGroups: [""], resources: [namespaces], verbs: [get]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch]}
  # At startup the operator checks that the CRD exists and that no other API server serves the group.
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], resourceNames: [buckets.{{ $group }}], verbs: [get]}
  - {apiGroups: [apiregistration.k8s.io], resources: [apiservices], resourceNames: [v1alpha1.{{ $group }}], verbs: [get]}
  {{- if include "cairn.hasDatabase" . }}
  # The zones of CloudNativePG's operator, which may be in any namespace.
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list]}
  {{- end }}
  {{- if not .Values.operator.watchNamespaces }}
  {{- include "cairn.watchedRules" . | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-{{ $name }}}
subjects: {{- toYaml $subjects | nindent 2 }}
{{- range uniq .Values.operator.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $.Release.Namespace }}-{{ $name }}
  namespace: {{ . | quote }}
  {{- $metadata | nindent 2 }}
rules:
  {{- include "cairn.watchedRules" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $.Release.Namespace }}-{{ $name }}
  namespace: {{ . | quote }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $.Release.Namespace }}-{{ $name }}}
subjects: {{- toYaml $subjects | nindent 2 }}
{{- end }}
{{- range $role, $verbs := dict "edit" (list "get" "list" "watch" "create" "update" "patch" "delete" "deletecollection") "view" (list "get" "list" "watch") }}
---
# Adds Buckets to the built-in {{ $role }} role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $.Release.Namespace }}-{{ include "cairn.name" $ }}-buckets-{{ $role }}
  {{- include "cairn.metadata" (dict "root" $ "component" "operator" "labels" (dict (print "rbac.authorization.k8s.io/aggregate-to-" $role) "true")) | nindent 2 }}
rules:
  - {apiGroups: [{{ $group }}], resources: [buckets], verbs: {{ toJson $verbs }}}
{{- end }}
{{- end }}

{{- /* What the operator needs in the namespaces that it watches. */}}
{{- define "cairn.watchedRules" -}}
- {apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create, patch, delete]}
{{- if include "cairn.issuer" . }}
- {apiGroups: [""], resources: [serviceaccounts], verbs: [get, list, watch]}
{{- end }}
{{- end }}
