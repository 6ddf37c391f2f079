{{- /* The backup and the restore of `mode: directories`. */ -}}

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

{{- define "cairn.checkStoreBackup" -}}
{{- $guide := "See docs/operations/kubernetes-backup.md" -}}
{{- $backup := include "cairn.storeBackup" . | fromYaml -}}
{{- $restore := .Values.directories.restore | default dict -}}
{{- $directory := include "cairn.storeDirectory" . -}}
{{- if $backup -}}
  {{- if ne .Values.mode "directories" -}}
    {{- fail "directories.backup applies only to mode directories. Mode clusters has clusters.cloudNativePG.backup" -}}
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
