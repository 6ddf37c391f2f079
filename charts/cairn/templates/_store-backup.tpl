{{- /* The store's backup, which the gateways run, and its restore. _backup.tpl has the catalog's archive. */ -}}

{{- /* directories.backup as YAML, with the defaults that --reuse-values lacks and the name of its `claim`. Empty if it is off. */ -}}
{{- define "cairn.storeBackup" -}}
{{- with .Values.directories.backup -}}
  {{- if .enabled -}}
    {{- $claim := .existingClaim | default (printf "%s-backup" (include "cairn.name" $)) -}}
    {{- merge (deepCopy .) (dict "schedule" "0 2 * * *" "size" "200Gi" "claim" $claim) | toYaml -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- /*
The store's directory on each zone's volume and on the backup's. A restore fills a new one, so it overwrites neither the remains of the
old store nor its backup.
*/ -}}
{{- define "cairn.storeDirectory" -}}
{{ (.Values.directories.restore).to | default "store" }}
{{- end }}

{{- /* clusters.backup and clusters.restore as one YAML map, with the defaults that --reuse-values lacks. */ -}}
{{- define "cairn.clusteredBackup" -}}
{{- $settings := merge dict (.Values.clusters.backup | default dict) (.Values.clusters.restore | default dict) (dict "schedule" "0 2 * * *") -}}
{{- range list "destination" "from" }}{{ $_ := set $settings . (regexReplaceAll "/+$" (get $settings .) "") }}{{ end -}}
{{- toYaml $settings -}}
{{- end }}

{{- /* The gateway's variables for the backup and the restore, as YAML. */ -}}
{{- define "cairn.backupVariables" -}}
{{- with include "cairn.storeBackup" . | fromYaml }}
CAIRN_BACKUP_DESTINATION: /backup/{{ include "cairn.storeDirectory" $ }}
CAIRN_BACKUP_SCHEDULE: {{ quote .schedule }}
{{- end }}
{{- with include "cairn.clusteredBackup" . | fromYaml }}
{{- if .destination }}
CAIRN_BACKUP_DESTINATION: {{ quote .destination }}
CAIRN_BACKUP_SCHEDULE: {{ quote .schedule }}
{{- end }}
{{- with .from }}
CAIRN_BACKUP_RESTORE_FROM: {{ quote . }}
{{- end }}
{{- with .generation }}
CAIRN_BACKUP_RESTORE_GENERATION: {{ int64 . | quote }}
{{- end }}
{{- with .endpoint }}
CAIRN_BACKUP_ENDPOINT: {{ quote . }}
{{- end }}
{{- with .region }}
CAIRN_BACKUP_REGION: {{ quote . }}
{{- end }}
{{- if .credentialsSecret }}
CAIRN_BACKUP_CREDENTIALS_FILE: /etc/cairn/backup
{{- end }}
{{- if .caSecret }}
CAIRN_BACKUP_CA_FILE: /etc/cairn/backup/ca.crt
{{- end }}
{{- end }}
{{- end }}

{{- /* The volume of those files. Takes the result of cairn.clusteredBackup. */ -}}
{{- define "cairn.backupCredentialsVolume" -}}
# A missing Secret must stop only the backup, and not the gateways.
- name: backup-credentials
  projected:
    defaultMode: 0400
    sources:
      - secret:
          name: {{ quote .credentialsSecret }}
          items: [{key: accessKeyID, path: accessKeyID}, {key: secretAccessKey, path: secretAccessKey}]
          optional: true
      {{- with .caSecret }}
      - secret: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}], optional: true}
      {{- end }}
{{- end }}

{{- define "cairn.checkStoreBackup" -}}
{{- $guide := "See docs/operations/backup-and-restore.md#on-kubernetes" -}}
{{- $backup := include "cairn.storeBackup" . | fromYaml -}}
{{- $restore := .Values.directories.restore | default dict -}}
{{- $directory := include "cairn.storeDirectory" . -}}
{{- if $backup -}}
  {{- if ne .Values.mode "directories" -}}
    {{- fail "directories.backup applies only to mode directories. Mode clusters has clusters.backup" -}}
  {{- end -}}
  {{- include "cairn.checkSchedule" (dict "key" "directories.backup" "schedule" $backup.schedule) -}}
  {{- range .Values.directories.zones -}}
    {{- if eq $backup.claim (printf "zone-%s-%s-0" .name (include "cairn.name" $)) -}}
      {{- fail (printf "directories.backup.existingClaim: %s is a zone's volume, so the backup would be lost with it. Name another claim" $backup.claim) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if or $restore.from $restore.to $restore.masterKeySecret -}}
  {{- if not (and $restore.from $restore.to (or $restore.masterKeySecret .Values.directories.masterKeySecret)) -}}
    {{- fail (printf "directories.restore needs from, to and masterKeySecret. %s" $guide) -}}
  {{- end -}}
  {{- if not $backup }}{{ fail (printf "directories.restore needs directories.backup.enabled, which mounts the backup's volume. %s" $guide) }}{{ end -}}
  {{- if has $restore.to (list $restore.from "store") -}}
    {{- fail (printf "directories.restore.to: %s is the directory of an earlier store. Choose a new name, such as restored-1" $restore.to) -}}
  {{- end -}}
{{- end -}}
{{- if eq .Values.mode "directories" -}}
  {{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "cairn.name" .) -}}
  {{- $inUse := dig "spec" "template" "metadata" "labels" "cairn/directory" "store" $live -}}
  {{- if and (not $restore.to) (ne $inUse "store") -}}
    {{- fail (printf "the store is in the directory %s, and without directories.restore the gateway would serve an older or empty one. Keep those values, or use `helm rollback` to undo the restore. %s" $inUse $guide) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- define "cairn.checkClusteredBackup" -}}
{{- $guide := "See docs/operations/backup-and-restore.md#on-kubernetes" -}}
{{- $key := "clusters.backup" -}}
{{- with include "cairn.clusteredBackup" . | fromYaml -}}
{{- if and .generation (not .from) }}{{ fail "clusters.restore.generation needs clusters.restore.from" }}{{ end -}}
{{- if or .destination .from -}}
  {{- if ne $.Values.mode "clusters" -}}
    {{- fail "clusters.backup and clusters.restore apply only to mode clusters. Mode directories has directories.backup" -}}
  {{- end -}}
  {{- range $name, $address := dict "backup.destination" .destination "restore.from" .from -}}
    {{- if and $address (not (include "cairn.isBucketPath" $address)) -}}
      {{- fail (printf "clusters.%s: %q is not of the form s3://BUCKET/PREFIX. A server's URL belongs in %s.endpoint" $name $address $key) -}}
    {{- end -}}
  {{- end -}}
  {{- if not .endpoint }}{{ fail (printf "%s.endpoint is required: set the URL of the S3 service that has the bucket" $key) }}{{ end -}}
  {{- include "cairn.checkBackupEndpoint" (dict "root" $ "key" $key "endpoint" (replace "://*." "://" .endpoint)) -}}
  {{- if not .credentialsSecret -}}
    {{- fail (printf "%s.credentialsSecret is required: name a Secret with accessKeyID and secretAccessKey" $key) -}}
  {{- end -}}
  {{- include "cairn.checkSchedule" (dict "key" $key "schedule" .schedule) -}}
  {{- /* The first run refuses a prefix that has other files. */ -}}
  {{- $prefix := print .destination "/" -}}
  {{- if and .destination (hasPrefix $prefix (print .from "/")) -}}
    {{- fail (printf "%s.destination: %s holds the backup of clusters.restore.from, and a restored store needs a new prefix. %s" $key .destination $guide) -}}
  {{- end -}}
  {{- $archive := include "cairn.backup" $ | fromYaml -}}
  {{- $isSameService := eq (trimSuffix "/" .endpoint) (trimSuffix "/" ($archive.endpoint | default "")) -}}
  {{- if and .destination $isSameService (hasPrefix $prefix (print $archive.destination "/")) -}}
    {{- fail (printf "%s.destination: %s holds the files of clusters.cloudNativePG.backup. Choose a prefix of its own" $key .destination) -}}
  {{- end -}}
{{- else if or .endpoint .region .credentialsSecret .caSecret -}}
  {{- fail (printf "%s.destination is empty, so nothing would be backed up. Set it to s3://BUCKET/PREFIX, or remove all of %s" $key $key) -}}
{{- end -}}
{{- if .from -}}
  {{- range $.Values.clusters.zones -}}
    {{- $live := lookup "apps/v1" "Deployment" $.Release.Namespace (printf "%s-%s" (include "cairn.name" $) .name) -}}
    {{- if and ($live.status).readyReplicas (not (contains "CAIRN_BACKUP_RESTORE_FROM" (toJson $live.spec))) -}}
      {{- fail (printf "clusters.restore.from: this release already holds a store, so its gateways would restore nothing. Install a new release. %s" $guide) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
{{- end }}
