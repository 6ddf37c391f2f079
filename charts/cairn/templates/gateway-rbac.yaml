{{- if or (include "cairn.readsClusterKeys" .) (eq .Values.mode "clusters") (.Values.vault | default dict).kubernetesRole }}
{{- $name := printf "%s-gateway" (include "cairn.name" .) -}}
{{- $metadata := include "cairn.metadata" (dict "root" . "component" "gateway") -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
{{- if eq .Values.mode "clusters" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
rules:
  {{- if include "cairn.hasDatabase" . }}
  # The Cluster's status tells the gateways which instance is the primary.
  - {apiGroups: [postgresql.cnpg.io], resources: [clusters], resourceNames: [{{ include "cairn.databaseName" . | quote }}], verbs: [get]}
  # The votes for an early failover. Gateways that do not vote must still see those of the others.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ include "cairn.databaseName" . }}-failover], verbs: [get, update]}
  # The record of the promotion gate. Gateways must also see that it is gone.
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [{{ include "cairn.databaseName" . | quote }}], verbs: [get]}
  {{- end }}
  # They name the node and the datacentre of each pod, for the check of the placement.
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
{{- if include "cairn.readsClusterKeys" . }}
---
# The gateways read the public keys that sign service account tokens. Hardened clusters remove the default binding for that.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:service-account-issuer-discovery"}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
{{- end }}
