{{- /* The hook in check.yaml. Each template takes the root. */ -}}

{{- /* Whether the scheduling rules could strand a pod. A node selector only does what the values say. */ -}}
{{- define "cairn.checksDatacentres" -}}
{{- if and (include "cairn.separatesDatacentres" .) (or (include "cairn.hasDatabase" .) (include "cairn.schedulerPlacesZones" .)) }}yes{{ end -}}
{{- end }}

{{- /* A checksum of the rules that the hook checks against the cluster. The gateways' PodDisruptionBudget records it. */ -}}
{{- define "cairn.rules" -}}
{{- $rules := list (include "cairn.hasDatabase" .) (include "cairn.separatesDatacentres" .) -}}
{{- if include "cairn.schedulerPlacesZones" . -}}
  {{- range include "cairn.placedZones" . | fromJsonArray }}{{ $rules = append $rules (.topologyZone | default "") }}{{ end -}}
{{- end -}}
{{- toJson $rules | sha256sum | trunc 16 -}}
{{- end }}

{{- /*
An upgrade can be part of a recovery, so it must not wait for a pod without need. With lookups, the templates have refused the unsafe
changes, and only new rules need the hook. Without them, even a list is empty.
*/ -}}
{{- define "cairn.runsCheckHook" -}}
{{- if not (lookup "apps/v1" "Deployment" .Release.Namespace "") -}}
yes
{{- else if or (include "cairn.hasDatabase" .) (include "cairn.checksDatacentres" .) -}}
  {{- $budget := lookup "policy/v1" "PodDisruptionBudget" .Release.Namespace (include "cairn.name" .) -}}
  {{- if ne (dig "metadata" "annotations" "cairn/rules" "" $budget) (include "cairn.rules" .) }}yes{{ end -}}
{{- end -}}
{{- end }}

{{- /* The option --plan of `cairn chart-check`, as YAML. */ -}}
{{- define "cairn.plan" -}}
release: {{ quote .Release.Name }}
name: {{ include "cairn.name" . | quote }}
rules: {{ include "cairn.rules" . | quote }}
isClustered: {{ eq .Values.mode "clusters" }}
isRestored: {{ not (empty (.Values.directories.restore).to) }}
detectsOpenshift: {{ and (ne (toString .Values.openShift) "true") (not (empty (include "cairn.platformAssignsIds" .))) }}
volumeServers: {{ int .Values.clusters.seaweedfs.volumeServers }}
{{- $zones := list }}
{{- if include "cairn.checksDatacentres" . }}
  {{- range include "cairn.placedZones" . | fromJsonArray }}{{ $zones = append $zones (dict "name" .name "datacentre" (.topologyZone | default nil)) }}{{ end }}
{{- end }}
zones: {{ toJson $zones }}
{{- if include "cairn.hasDatabase" . }}
{{- $name := include "cairn.databaseName" . }}
{{- $spec := include "cairn.databaseSpec" . | fromYaml }}
{{- $given := .Values.clusters.cloudNativePG.spec | default dict }}
catalog:
  name: {{ quote $name }}
  isEmpty: {{ hasKey $spec.bootstrap "initdb" }}
  hasGateways: {{ gt (int .Values.gateway.replicas) 0 }}
  image: {{ $spec.imageName | default $spec.imageCatalogRef | toJson }}
  namesImage: {{ not (empty (or $given.imageName $given.imageCatalogRef)) }}
  major: {{ include "cairn.majorVersion" $spec | default "null" }}
  assumesBuiltInBackup: {{ not (empty (include "cairn.assumesBuiltInBackup" .)) }}
  archive: {{ include "cairn.serverNameOf" (dict "name" $name "spec" $spec) | default nil | toJson }}
{{- end }}
{{- end }}

{{- /* What the command reads, as YAML by the kind of role. */ -}}
{{- define "cairn.checkRules" -}}
{{- $hasDatabase := include "cairn.hasDatabase" . -}}
{{- $checksDatacentres := include "cairn.checksDatacentres" . -}}
Role:
  - {apiGroups: [apps], resources: [deployments, statefulsets], verbs: [list]}
  {{- if $checksDatacentres }}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], resourceNames: [{{ include "cairn.name" . | quote }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods, persistentvolumeclaims], verbs: [list]}
  {{- end }}
  {{- if $hasDatabase }}
  - {apiGroups: [postgresql.cnpg.io], resources: [clusters], verbs: [get]}
  - {apiGroups: [postgresql.cnpg.io], resources: [backups], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ include "cairn.name" . | quote }}], verbs: [get]}
  - {apiGroups: [""], resources: [services], resourceNames: [{{ include "cairn.databaseName" . }}-rw], verbs: [get]}
  {{- end }}
{{- if or $hasDatabase $checksDatacentres }}
ClusterRole:
  {{- if $checksDatacentres }}
  - {apiGroups: [""], resources: [nodes], verbs: [list]}
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get]}
  {{- end }}
  {{- if $hasDatabase }}
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], resourceNames: [clusters.postgresql.cnpg.io], verbs: [get]}
  {{- end }}
{{- end }}
{{- end }}
