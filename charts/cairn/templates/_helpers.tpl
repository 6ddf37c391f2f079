{{- define "cairn.name" -}}
{{- if contains "cairn" .Release.Name }}{{ .Release.Name | trunc 40 | trimSuffix "-" }}{{ else }}{{ printf "%s-cairn" .Release.Name | trunc 40 | trimSuffix "-" }}{{ end -}}
{{- end }}

{{- define "cairn.image" -}}
{{- $repository := required "image.repository is required: no image is published, so build one (docs/getting-started/kubernetes.md) and set its repository" .Values.image.repository -}}
{{ include "cairn.imageReference" (dict "root" . "image" $repository) }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- /* A map without its empty entries, as YAML. */ -}}
{{- define "cairn.withoutEmpty" -}}
{{- $entries := dict -}}
{{- range $name, $value := . }}{{ if $value }}{{ $_ := set $entries $name $value }}{{ end }}{{ end -}}
{{- toYaml $entries -}}
{{- end }}

{{- define "cairn.s3Port" -}}
{{ .Values.s3.service.port | default (ternary 443 80 (ne .Values.s3.tlsSecret "")) }}
{{- end }}

{{- define "cairn.s3Endpoint" -}}
{{- if .Values.s3.endpoint }}{{ .Values.s3.endpoint }}{{ else -}}
{{ ternary "https" "http" (ne .Values.s3.tlsSecret "") }}://{{ include "cairn.name" . }}.{{ .Release.Namespace }}.svc{{ with .Values.s3.service.port }}:{{ . }}{{ end }}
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

{{- /* The master addresses of a zone, as a JSON list of HOST:PORT. */ -}}
{{- define "cairn.masters" -}}
{{- if .zone.masters }}{{ .zone.masters | toJson }}{{ else -}}
{{- $name := printf "%s-%s-master" (include "cairn.name" .root) .zone.name -}}
{{ list (printf "%s-0.%s.%s.svc:9333" $name $name .root.Release.Namespace) | toJson }}
{{- end }}
{{- end }}

{{- /* Whether the chart runs SeaweedFS in any zone. */ -}}
{{- define "cairn.hasSeaweedfs" -}}
{{- if eq .Values.mode "clusters" }}{{ range .Values.clusters.zones }}{{ if not .masters }}yes{{ end }}{{ end }}{{ end -}}
{{- end }}

{{- /*
`helm upgrade --reuse-values` keeps the defaults of the old chart. Values that were added after 0.1.0 can therefore be
missing, and their defaults are repeated in the templates.
*/ -}}
{{- define "cairn.antiAffinity" -}}
{{ .Values.clusters.antiAffinity | default "required" }}
{{- end }}

{{- define "cairn.encryptsNewStore" -}}
{{- if dig "encryptNewStore" true .Values.gateway }}yes{{ end -}}
{{- end }}

{{- /* The issuer of service account tokens, or empty without workload identity. */ -}}
{{- define "cairn.issuer" -}}
{{ dig "issuer" "" (.Values.workloadIdentity | default dict) }}
{{- end }}

{{- /* Whether the gateways read the issuer's keys from the API server. */ -}}
{{- define "cairn.readsClusterKeys" -}}
{{- if include "cairn.issuer" . }}{{ if not .Values.workloadIdentity.jwksURL }}yes{{ end }}{{ end -}}
{{- end }}

{{- define "cairn.installsCrd" -}}
{{- if dig "install" true (.Values.crd | default dict) }}yes{{ end -}}
{{- end }}

{{- /* Converts a Kubernetes quantity such as 1.5Ti or 250m to a number. */ -}}
{{- define "cairn.quantity" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{ mulf (trimSuffix $unit (toString .)) (get $units $unit | default 1) }}
{{- end }}

{{- /* Converts a quantity to whole MiB. */ -}}
{{- define "cairn.mebibytes" -}}
{{ divf (include "cairn.quantity" .) 1048576 | int64 }}
{{- end }}

{{- /* Refuses a `schedule` below the value `key` that is not in cron's format. */ -}}
{{- define "cairn.checkSchedule" -}}
{{- if not (regexMatch `^[0-9*,/-]+( +[0-9*,/-]+){2}( +[0-9A-Za-z*,/-]+){2}$` .schedule) -}}
  {{- fail (printf "%s.schedule: %q is not a cron schedule of five fields, such as \"0 2 * * *\"" .key .schedule) -}}
{{- end -}}
{{- end }}

{{- /* Whether an address has the form s3://BUCKET or s3://BUCKET/PATH. */ -}}
{{- define "cairn.isBucketPath" -}}
{{- if regexMatch `^s3://[a-z0-9][a-z0-9.-]{1,61}[a-z0-9](/[A-Za-z0-9._=-]+)*$` . }}yes{{ end -}}
{{- end }}

{{- /* Refuses an `endpoint` below the value `key` that is not the URL of another S3 service. Also takes `root`. */ -}}
{{- define "cairn.checkBackupEndpoint" -}}
{{- if not (regexMatch `^https?://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:]+\])(:[0-9]+)?/?$` .endpoint) -}}
  {{- fail (printf "%s.endpoint: %q is not a URL such as https://s3.example, without a path" .key .endpoint) -}}
{{- end -}}
{{- $name := include "cairn.name" .root -}}
{{- $service := printf "%s.%s" $name .root.Release.Namespace -}}
{{- $own := list $name $service (print $service ".svc") (print $service ".svc.cluster.local") -}}
{{- $own = concat $own (include "cairn.s3Hosts" .root | fromJsonArray) -}}
{{- if or (has (lower (urlParse .endpoint).hostname) $own) (eq (trimSuffix "/" .endpoint) (trimSuffix "/" .root.Values.s3.endpoint)) -}}
  {{- fail (printf "%s.endpoint: %s is this store, which cannot serve the backups once its catalog is lost. Use another one" .key .endpoint) -}}
{{- end -}}
{{- end }}

{{- /* Converts the `duration` (such as 1m30s) to whole seconds, rounded up. A bare number is in the given `unit`. */ -}}
{{- define "cairn.seconds" -}}
{{- $units := dict "ms" 1 "s" 1000 "m" 60000 "min" 60000 "h" 3600000 "d" 86400000 -}}
{{- $milliseconds := 0.0 -}}
{{- range regexFindAll "[0-9.]+ *[a-z]*" (lower .duration) -1 -}}
  {{- $factor := get $units (regexFind "[a-z]+" . | default $.unit) | required (printf "%q is not a duration such as 90s or 2m" $.duration) -}}
  {{- $milliseconds = addf $milliseconds (mulf (regexFind "[0-9.]+" .) $factor) -}}
{{- end -}}
{{ divf $milliseconds 1000 | ceil | int64 }}
{{- end }}

{{- /* gateway.environment with every value as a string. */ -}}
{{- define "cairn.environment" -}}
{{ include "cairn.strings" (list .Values.gateway.environment) }}
{{- end }}

{{- /*
How long requests wait for a PostgreSQL primary, or empty for the gateway's default. CloudNativePG needs 40 to 55 s to notice
a lost node, and only then promotes a standby.
*/ -}}
{{- define "cairn.primaryWaitSeconds" -}}
{{- if eq .Values.mode "clusters" -}}
  {{- $wait := (include "cairn.environment" . | fromYaml).CAIRN_POSTGRESQL_PRIMARY_WAIT | default .Values.clusters.postgresql.primaryWait -}}
  {{- if and (not $wait) (include "cairn.hasDatabase" .) }}{{ $wait = "2m" }}{{ end -}}
  {{- with $wait }}{{ include "cairn.seconds" (dict "duration" . "unit" "s") }}{{ end -}}
{{- end -}}
{{- end }}

{{- /*
Keeps a Service's clients in their own zone. A connection to a lost zone stalls until the client's timeout, even after Kubernetes has
removed the endpoint. The field is enabled from 1.31 on, and 1.35 renames its value.
*/ -}}
{{- define "cairn.preferSameZone" -}}
{{- if semverCompare ">=1.31.0-0" .Capabilities.KubeVersion.Version -}}
trafficDistribution: {{ ternary "PreferSameZone" "PreferClose" (semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version) }}
{{- end -}}
{{- end }}
