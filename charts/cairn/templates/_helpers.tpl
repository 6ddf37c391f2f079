{{- define "cairn.name" -}}
{{- if contains "cairn" .Release.Name }}{{ .Release.Name | trunc 40 | trimSuffix "-" }}{{ else }}{{ printf "%s-cairn" .Release.Name | trunc 40 | trimSuffix "-" }}{{ end -}}
{{- end }}

{{- define "cairn.selector" -}}
app.kubernetes.io/name: cairn
app.kubernetes.io/instance: {{ .root.Release.Name }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{- define "cairn.labels" -}}
{{ include "cairn.selector" . }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .root.Chart.Name .root.Chart.Version }}
{{- end }}

{{- define "cairn.image" -}}
{{ required "image.repository: no image is published yet; build one (docs/getting-started/kubernetes.md) and say where it is" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "cairn.podSecurity" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
# Volumes with many files are not walked through at each start.
fsGroupChangePolicy: OnRootMismatch
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "cairn.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{- define "cairn.s3Endpoint" -}}
{{- if .Values.s3.endpoint }}{{ .Values.s3.endpoint }}{{ else -}}
{{ ternary "https" "http" (ne .Values.s3.tlsSecret "") }}://{{ include "cairn.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}
{{- end }}

{{- define "cairn.rootSecret" -}}
{{ .Values.gateway.rootCredentialsSecret | default (printf "%s-root" (include "cairn.name" .)) }}
{{- end }}

{{- define "cairn.tokenSecret" -}}
{{ .Values.admin.tokenSecret | default (printf "%s-admin-token" (include "cairn.name" .)) }}
{{- end }}

{{- define "cairn.adminTlsSecret" -}}
{{ .Values.admin.tlsSecret | default (printf "%s-admin-tls" (include "cairn.name" .)) }}
{{- end }}

{{- /* The masters of a zone, as SeaweedFS's own tools take them. */ -}}
{{- define "cairn.masters" -}}
{{- if .zone.masters }}{{ .zone.masters | toJson }}{{ else -}}
{{- $name := printf "%s-%s-master" (include "cairn.name" .root) .zone.name -}}
{{ list (printf "%s-0.%s.%s.svc:9333" $name $name .root.Release.Namespace) | toJson }}
{{- end }}
{{- end }}

{{- define "cairn.hasDatabase" -}}
{{- if and (eq .Values.mode "clusters") (not .Values.clusters.postgresql.connection) }}yes{{ end -}}
{{- end }}

{{- define "cairn.zones" -}}
{{- if ne (len .) 3 }}{{ fail (printf "a store has three zones, and here are %d: directories.zones or clusters.zones" (len .)) }}{{ end -}}
{{- end }}

{{- /* Whether the chart runs SeaweedFS in any zone. */ -}}
{{- define "cairn.hasSeaweedfs" -}}
{{- if eq .Values.mode "clusters" }}{{ range .Values.clusters.zones }}{{ if not .masters }}yes{{ end }}{{ end }}{{ end -}}
{{- end }}
