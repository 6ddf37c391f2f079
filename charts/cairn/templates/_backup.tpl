{{- /*
Backups of the catalog with Barman Cloud, through its plugin or the support that is built into CloudNativePG up to 1.31. Both write
the same files to the same directory, so either restores the backups of the other (ADR 66).
*/ -}}

{{- /* clusters.cloudNativePG.backup, with the defaults that an upgrade with --reuse-values lacks. */ -}}
{{- define "cairn.backup" -}}
{{- $defaults := dict "method" "auto" "schedule" "0 2 * * *" "retention" "14d" "image" "ghcr.io/cloudnative-pg/plugin-barman-cloud-sidecar:v0.16.0" -}}
{{- $_ := set $defaults "resources" (dict "requests" (dict "cpu" "10m" "memory" "96Mi") "limits" (dict "memory" "512Mi")) -}}
{{- $backup := merge (deepCopy (.Values.clusters.cloudNativePG.backup | default dict)) $defaults -}}
{{- toYaml (set $backup "destination" (regexReplaceAll "/+$" ($backup.destination | default "") "")) -}}
{{- end }}

{{- /* Whether the chart's values make the Cluster archive its WAL. */ -}}
{{- define "cairn.archivesWal" -}}
{{- with include "cairn.backup" . | fromYaml }}{{ if and .destination (not .suspend) }}yes{{ end }}{{ end -}}
{{- end }}

{{- /* Whether `auto` must choose the backup's method without lookups. The hook then refuses a store without the built-in backup. */ -}}
{{- define "cairn.assumesBuiltInBackup" -}}
{{- with include "cairn.backup" . | fromYaml -}}
  {{- if and .destination (eq .method "auto") (not (lookup "apps/v1" "Deployment" $.Release.Namespace "")) }}yes{{ end -}}
{{- end -}}
{{- end }}

{{- /*
The method of the chart's backup, if it has one. `auto` is the plugin, unless the store already has the built-in backup. The reporter
records the method, because a suspended or lost Cluster does not show it.
*/ -}}
{{- define "cairn.backupMethod" -}}
{{- $backup := include "cairn.backup" . | fromYaml -}}
{{- if not $backup.destination -}}
{{- else if ne $backup.method "auto" -}}
{{ $backup.method }}
{{- else if include "cairn.assumesBuiltInBackup" . -}}
barmanObjectStore
{{- else -}}
  {{- $reporter := lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-backup-reporter" (include "cairn.name" .)) -}}
  {{- with dig "metadata" "annotations" "cairn/backup-method" "" $reporter -}}
{{ . }}
  {{- else -}}
    {{- $spec := dig "spec" dict (include "cairn.existingDatabase" . | fromJson) -}}
    {{- $isBuiltIn := or ($spec.backup).barmanObjectStore (and $reporter (not (contains "barman-cloud" (toJson $spec.plugins)))) -}}
{{ ternary "plugin" "barmanObjectStore" (not $isBuiltIn) }}
  {{- end -}}
{{- end -}}
{{- end }}

{{- /* The name of the plugin, if the chart's backup uses it. */ -}}
{{- define "cairn.backupPlugin" -}}
{{- if eq (include "cairn.backupMethod" .) "plugin" }}barman-cloud.cloudnative-pg.io{{ end -}}
{{- end }}

{{- /* The Cluster whose backups a new Cluster restores, if any. */ -}}
{{- define "cairn.restoreSource" -}}
{{ (.Values.clusters.cloudNativePG.restore).from | default "" }}
{{- end }}

{{- /* The Cluster's directory in the destination, which Barman Cloud calls the server name. */ -}}
{{- define "cairn.serverName" -}}
{{ list (include "cairn.databaseName" .) (.Values.clusters.cloudNativePG.backup).serverNameSuffix | compact | join "-" }}
{{- end }}

{{- /* The directory that a restore reads. */ -}}
{{- define "cairn.restoreServerName" -}}
{{ list (include "cairn.restoreSource" .) (.Values.clusters.cloudNativePG.backup).serverNameSuffix | compact | join "-" }}
{{- end }}

{{- /* The location of the backups. CloudNativePG gives each Cluster a directory in it. */ -}}
{{- define "cairn.objectStore" -}}
{{- with include "cairn.backup" . | fromYaml -}}
destinationPath: {{ quote .destination }}
{{- with .endpoint }}
endpointURL: {{ quote . }}
{{- end }}
{{- with .caSecret }}
endpointCA: {name: {{ quote . }}, key: ca.crt}
{{- end }}
s3Credentials:
  accessKeyId: {name: {{ quote .credentialsSecret }}, key: accessKeyID}
  secretAccessKey: {name: {{ quote .credentialsSecret }}, key: secretAccessKey}
  {{- if .region }}
  region: {name: {{ include "cairn.name" $ }}-backup-region, key: region}
  {{- end }}
{{- end }}
{{- end }}

{{- /*
How many WAL segments are transferred at once, each by a Python process. Heavy writes need several. But a standby starts as many for
each lookup in the archive, and a failover waits for several lookups. The plugin therefore gets one for each requested core.
*/ -}}
{{- define "cairn.parallelSegments" -}}
{{- $resources := mergeOverwrite dict (deepCopy (.Values.clusters.cloudNativePG.resources | default dict)) ((.Values.clusters.cloudNativePG.spec).resources | default dict) -}}
{{- $cpu := ($resources.requests).cpu | default ($resources.limits).cpu | default 0 | toString -}}
{{- $cores := divf (trimSuffix "m" $cpu) (ternary 1000 1 (hasSuffix "m" $cpu)) | int -}}
{{ ternary 4 (max 1 $cores | min 4) (empty (include "cairn.backupPlugin" .)) }}
{{- end }}

{{- /* The settings of Barman Cloud, as fields of a Cluster's spec.backup. */ -}}
{{- define "cairn.barmanSettings" -}}
{{- with include "cairn.backup" . | fromYaml -}}
retentionPolicy: {{ quote .retention }}
barmanObjectStore:
  {{- include "cairn.objectStore" $ | nindent 2 }}
  {{- $encoding := merge (dict "compression" "gzip") (ternary (dict "encryption" .encryption) dict (not (empty .encryption))) }}
  wal: {{ toJson (merge (dict "maxParallel" (include "cairn.parallelSegments" $ | int)) $encoding) }}
  data: {{ toJson (merge (dict "immediateCheckpoint" true) $encoding) }}
{{- end }}
{{- end }}

{{- /* The defaults of a Cluster that archives its WAL. */ -}}
{{- define "cairn.backupSpec" -}}
{{- if include "cairn.archivesWal" . -}}
backup:
  # A standby's backup starts at its last restartpoint, whose WAL may be older than the archive.
  target: primary
  {{- include "cairn.barmanSettings" . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* Leaves only the chosen archiver in a Cluster's spec, or none while the backup is suspended. Takes `root` and `spec`. */ -}}
{{- define "cairn.selectArchiver" -}}
{{- $plugin := include "cairn.backupPlugin" .root -}}
{{- $isArchiving := include "cairn.archivesWal" .root -}}
{{- if and (include "cairn.backup" .root | fromYaml).destination .spec.backup (or $plugin (not $isArchiving)) -}}
  {{- $_ := set .spec "backup" (omit .spec.backup "barmanObjectStore" "retentionPolicy") -}}
  {{- /* A server-side apply that empties an object turns it into null, which the API server refuses. */ -}}
  {{- if not .spec.backup }}{{ $_ := unset .spec "backup" }}{{ end -}}
{{- end -}}
{{- $directory := dict -}}
{{- if (include "cairn.backup" .root | fromYaml).serverNameSuffix }}{{ $directory = dict "serverName" (include "cairn.serverName" .root) }}{{ end -}}
{{- if and $plugin $isArchiving -}}
  {{- $parameters := set $directory "barmanObjectName" (include "cairn.databaseName" .root) -}}
  {{- $entry := dict "name" $plugin "enabled" true "isWALArchiver" true "parameters" $parameters -}}
  {{- $_ := set .spec "plugins" (append (.spec.plugins | default list) $entry) -}}
{{- else if $isArchiving -}}
  {{- $_ := merge .spec.backup.barmanObjectStore $directory -}}
{{- end -}}
{{- end }}

{{- /*
Sets when WAL segments are completed (ADR 82), unless the values do. It also names a restore, whose review then waits for the
reporter's verdict (ADR 81). PostgreSQL reloads these parameters without a restart. Takes `root` and `spec`.
*/ -}}
{{- define "cairn.addBackupParameters" -}}
{{- $parameters := .spec.postgresql.parameters -}}
{{- if not (hasKey $parameters "archive_timeout") -}}
  {{- if not (include "cairn.archivesWal" .root) -}}
    {{- /* CloudNativePG's default completes a segment every five minutes, even without an archive. */ -}}
    {{- if not (or (.spec.backup).barmanObjectStore .spec.plugins) }}{{ $_ := set $parameters "archive_timeout" "0" }}{{ end -}}
  {{- else if regexMatch `^v?0\.[1-5]\.` (toString .root.Values.image.tag) -}}
    {{- /* These gateways complete no segments. */ -}}
    {{- $_ := set $parameters "archive_timeout" "30s" -}}
  {{- else -}}
    {{- $_ := merge $parameters (dict "archive_timeout" "5min" "cairn.archive_timeout" "30s") -}}
  {{- end -}}
{{- end -}}
{{- with include "cairn.restoreSource" .root -}}
  {{- $_ := set $parameters "cairn.restore" (printf "%s from %s" (include "cairn.databaseName" $.root) .) -}}
{{- end -}}
{{- end }}

{{- /*
Makes Python load files/wal_lookup.py in the instances (ADR 73). The plugin's sidecar inherits their variables and mounts. Takes
`root` and `spec`.
*/ -}}
{{- define "cairn.addWalLookup" -}}
{{- $backup := include "cairn.backup" .root | fromYaml -}}
{{- $isWanted := and $backup.destination (dig "fastLookups" true $backup) -}}
{{- range .spec.env }}{{ if eq .name "PYTHONPATH" }}{{ $isWanted = false }}{{ end }}{{ end -}}
{{- if $isWanted -}}
  {{- $_ := set .spec "env" (append (.spec.env | default list) (dict "name" "PYTHONPATH" "value" "/projected/cairn")) -}}
  {{- /* It is optional, because the Cluster outlives the release. */ -}}
  {{- $items := list (dict "key" "wal_lookup.py" "path" "cairn/sitecustomize.py") -}}
  {{- $source := dict "configMap" (dict "name" (printf "%s-wal-lookup" (include "cairn.name" .root)) "optional" true "items" $items) -}}
  {{- $volume := .spec.projectedVolumeTemplate | default dict -}}
  {{- $_ := set .spec "projectedVolumeTemplate" (set $volume "sources" (append ($volume.sources | default list) $source)) -}}
{{- end -}}
{{- end }}

{{- /* The spec of a base backup. */ -}}
{{- define "cairn.baseBackup" -}}
cluster: {name: {{ include "cairn.databaseName" . }}}
{{- with include "cairn.backupPlugin" . }}
method: plugin
pluginConfiguration: {name: {{ . }}}
{{- else }}
method: barmanObjectStore
{{- end }}
{{- end }}

{{- /* The entry of the Cluster's externalClusters that a restore reads. */ -}}
{{- define "cairn.restoreCluster" -}}
name: {{ include "cairn.restoreSource" . | quote }}
{{- if include "cairn.backupPlugin" . }}
plugin:
  name: {{ include "cairn.backupPlugin" . }}
  parameters: {barmanObjectName: {{ include "cairn.databaseName" . }}-restore, serverName: {{ include "cairn.restoreServerName" . | quote }}}
{{- else }}
barmanObjectStore: {{- include "cairn.restoreStore" . | nindent 2 }}
  serverName: {{ include "cairn.restoreServerName" . | quote }}
{{- end }}
{{- end }}

{{- define "cairn.restoreStore" -}}
{{ include "cairn.objectStore" . }}
# A day with writes has at least 2,880 segments.
wal: {maxParallel: 8}
{{- end }}

{{- /* The image that the Cluster runs, or will run. It is empty if the chart cannot see what CloudNativePG chooses. */ -}}
{{- define "cairn.knownClusterImage" -}}
{{- $image := (include "cairn.databaseSpec" . | fromYaml).imageName -}}
{{- if and (not $image) (.Capabilities.APIVersions.Has "postgresql.cnpg.io/v1") -}}
  {{- $image = dig "status" "image" "" (lookup "postgresql.cnpg.io/v1" "Cluster" .Release.Namespace (include "cairn.databaseName" .)) -}}
{{- end -}}
{{ $image | default "" }}
{{- end }}

{{- /* That image, or else one with the same tools. */ -}}
{{- define "cairn.clusterImage" -}}
{{ include "cairn.knownClusterImage" . | default (include "cairn.pinnedDatabaseImage" .) }}
{{- end }}

{{- /*
How CloudNativePG reaches the plugin: through a `service`, which takes precedence, a `sidecar`, or `none`. It is empty if the chart
cannot see the operator, which needs cluster-wide permissions.
*/ -}}
{{- define "cairn.pluginInstallation" -}}
{{- $found := "" -}}
{{- if and (include "cairn.backupPlugin" .) (or .Values.operator.enabled (include "cairn.installsCrd" .)) -}}
  {{- range (lookup "apps/v1" "Deployment" "" "").items -}}
    {{- if eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .) "cloudnative-pg" -}}
      {{- $found = ternary "sidecar" ($found | default "none") (contains "barman-cloud" (toJson .spec.template.spec)) -}}
      {{- range (lookup "v1" "Service" .metadata.namespace "").items -}}
        {{- if eq (dig "metadata" "labels" "cnpg.io/pluginName" "" .) (include "cairn.backupPlugin" $) }}{{ $found = "service" }}{{ end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{ $found }}
{{- end }}

{{- /* CloudNativePG accepts a Cluster whose plugin is missing, and then stops managing it. */ -}}
{{- define "cairn.checkPlugin" -}}
{{- $apis := .Capabilities.APIVersions -}}
{{- $lacksCrd := and ($apis.Has "postgresql.cnpg.io/v1") (not ($apis.Has "barmancloud.cnpg.io/v1")) -}}
{{- if or $lacksCrd (eq (include "cairn.pluginInstallation" .) "none") -}}
  {{- fail "CloudNativePG lacks the Barman Cloud plugin, which clusters.cloudNativePG.backup needs, so the catalog could not fail over. Install the plugin first. See docs/operations/clustered-backup.md#install-the-plugin" -}}
{{- end -}}
{{- include "cairn.checkPluginRestores" . -}}
{{- end }}

{{- /* CloudNativePG restores in an instance's pod, which the plugin supports from 0.15.0 on. */ -}}
{{- define "cairn.checkPluginRestores" -}}
{{- if and (include "cairn.restoreSource" .) (include "cairn.clusterFields" . | fromJson) -}}
  {{- if not (lookup "postgresql.cnpg.io/v1" "Cluster" .Release.Namespace (include "cairn.databaseName" .)) -}}
    {{- range (lookup "apps/v1" "Deployment" "" "").items -}}
      {{- /* Backup reporters run the sidecar's image too. */ -}}
      {{- $isOperator := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .) "cloudnative-pg" -}}
      {{- $pattern := printf `plugin-barman-cloud%s:v?\d+\.\d+\.\d+` (ternary "(-sidecar)?" "" $isOperator) -}}
      {{- $version := regexFind $pattern (toJson .spec.template.spec) | splitList ":" | last -}}
      {{- if and $version (semverCompare "<0.15.0" $version) -}}
        {{- fail (printf "the Barman Cloud plugin %s in the Deployment %s/%s cannot restore with this CloudNativePG. Update it first. See docs/operations/clustered-backup.md#install-the-plugin" $version .metadata.namespace .metadata.name) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- define "cairn.checkBuiltInBackup" -}}
{{- $key := "clusters.cloudNativePG.backup" -}}
{{- $advice := printf "Set %s.method to plugin, as described in docs/operations/clustered-backup.md#on-kubernetes" $key -}}
{{- $image := include "cairn.clusterImage" . -}}
{{- if regexMatch "/cloudnative-pg/postgresql:.*-(minimal|standard)-" $image -}}
  {{- fail (printf "%s needs barman-cloud, which %s lacks. %s" $key $image $advice) -}}
{{- end -}}
{{- with include "cairn.clusterFields" . | fromJson -}}
  {{- if not (dig "backup" "properties" "barmanObjectStore" dict .) -}}
    {{- fail (printf "%s needs the built-in Barman Cloud support, which the installed CloudNativePG lacks. %s" $key $advice) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- define "cairn.checkBackup" -}}
{{- $key := "clusters.cloudNativePG.backup" -}}
{{- $spec := .Values.clusters.cloudNativePG.spec | default dict -}}
{{- with include "cairn.backup" . | fromYaml -}}
{{- if .destination -}}
  {{- if not (include "cairn.hasDatabase" $) -}}
    {{- fail (printf "%s applies only to the catalog that the chart creates, with mode clusters and no clusters.postgresql.connection" $key) -}}
  {{- end -}}
  {{- if not (include "cairn.isBucketPath" .destination) -}}
    {{- fail (printf "%s.destination: %q is not of the form s3://BUCKET/PATH. A server's URL belongs in %s.endpoint" $key $.Values.clusters.cloudNativePG.backup.destination $key) -}}
  {{- end -}}
  {{- if not .credentialsSecret -}}
    {{- fail (printf "%s.credentialsSecret is required: name a Secret with accessKeyID and secretAccessKey" $key) -}}
  {{- end -}}
  {{- with .endpoint }}{{ include "cairn.checkBackupEndpoint" (dict "root" $ "key" $key "endpoint" .) }}{{ end -}}
  {{- include "cairn.checkSchedule" (dict "key" $key "schedule" .schedule) -}}
  {{- if not (regexMatch "^[1-9][0-9]*[dw]$" (toString .retention)) -}}
    {{- fail (printf "%s.retention: %q is not a number of days or weeks, such as 14d or 4w" $key (toString .retention)) -}}
  {{- end -}}
  {{- if not (regexMatch "^[A-Za-z0-9._-]*$" (.serverNameSuffix | default "" | toString)) -}}
    {{- fail (printf "%s.serverNameSuffix: %q is not a name such as pg18. Use letters, digits, dots, hyphens and underscores" $key .serverNameSuffix) -}}
  {{- end -}}
  {{- $store := dig "backup" "barmanObjectStore" dict $spec | default dict -}}
  {{- range keys (omit $store "wal" "data" "tags" "historyTags") | sortAlpha -}}
    {{- fail (printf "%s.destination conflicts with clusters.cloudNativePG.spec.backup.barmanObjectStore.%s. Remove one of them" $key .) -}}
  {{- end -}}
  {{- if not (has (dig "wal" "compression" "gzip" $store) (list "gzip" "bzip2")) -}}
    {{- fail "clusters.cloudNativePG.spec.backup.barmanObjectStore.wal.compression must be gzip or bzip2: the backup reporter reads no other" -}}
  {{- end -}}
  {{- range $spec.plugins -}}
    {{- if or .isWALArchiver (eq .name (include "cairn.backupPlugin" $)) -}}
      {{- fail (printf "%s.destination conflicts with %s in clusters.cloudNativePG.spec.plugins. Remove one of them" $key .name) -}}
    {{- end -}}
  {{- end -}}
  {{- include (ternary "cairn.checkBuiltInBackup" "cairn.checkPlugin" (empty (include "cairn.backupPlugin" $))) $ -}}
{{- else if or .endpoint .credentialsSecret .caSecret .region .encryption -}}
  {{- fail (printf "%s.destination is empty, so nothing would be backed up. Set it to s3://BUCKET/PATH. To stop the backups, set %s.suspend" $key $key) -}}
{{- else if include "cairn.restoreSource" $ -}}
  {{- fail (printf "clusters.cloudNativePG.restore.from needs %s.destination, which holds the backups" $key) -}}
{{- end -}}
{{- end -}}
{{- with .Values.clusters.cloudNativePG.restore -}}
  {{- if and .time (not .from) }}{{ fail "clusters.cloudNativePG.restore.time needs clusters.cloudNativePG.restore.from" }}{{ end -}}
  {{- if and .backupID (not .from) }}{{ fail "clusters.cloudNativePG.restore.backupID needs clusters.cloudNativePG.restore.from" }}{{ end -}}
  {{- /* Go's parser checks the calendar, but also accepts forms that are not RFC 3339, such as an hour of one digit. */ -}}
  {{- $time := regexFind `^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$` (.time | default "") -}}
  {{- if and .time (toDate "2006-01-02T15:04:05Z07:00" $time).IsZero -}}
    {{- fail (printf "clusters.cloudNativePG.restore.time: %q is not an RFC 3339 time with an offset, such as 2026-05-04T13:30:00Z" .time) -}}
  {{- end -}}
  {{- if eq (.from | default "") (include "cairn.databaseName" $) -}}
    {{- fail (printf "clusters.cloudNativePG.restore.from: %s cannot be restored under its own name, because its directory in the bucket is in use. Set clusters.cloudNativePG.name to a new name" .from) -}}
  {{- end -}}
{{- end -}}
{{- end }}
