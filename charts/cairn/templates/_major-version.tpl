{{- /* Checks for a new major version of PostgreSQL, which CloudNativePG installs with pg_upgrade (ADR 73). */ -}}

{{- /* The major version that a Cluster's spec requests, if any. */ -}}
{{- define "cairn.majorVersion" -}}
{{- $tag := .imageName | default "" | splitList "@" | first | base | regexFind ":[0-9]+" | trimPrefix ":" -}}
{{ (.imageCatalogRef).major | default $tag }}
{{- end }}

{{- /* The directory to which a Cluster archives with Barman Cloud, if any. Takes its `name` and `spec`. */ -}}
{{- define "cairn.serverNameOf" -}}
{{- $settings := (.spec.backup).barmanObjectStore -}}
{{- range .spec.plugins }}{{ if eq .name "barman-cloud.cloudnative-pg.io" }}{{ $settings = .parameters }}{{ end }}{{ end -}}
{{- if $settings }}{{ $settings.serverName | default .name }}{{ end -}}
{{- end }}

{{- /*
The major version of each directory that the catalog has archived to, as JSON for an annotation of the Cluster. pg_upgrade starts
again at timeline 1, so two versions in one directory would overwrite each other's WAL and timeline histories.
*/ -}}
{{- define "cairn.checkedArchives" -}}
{{- $guide := "See docs/operations/upgrade-kubernetes.md#upgrade-postgresql" -}}
{{- $key := "clusters.cloudNativePG.backup.serverNameSuffix" -}}
{{- $name := include "cairn.databaseName" . -}}
{{- $spec := include "cairn.databaseSpec" . | fromYaml -}}
{{- $existing := include "cairn.existingDatabase" . | fromJson -}}
{{- $archives := dig "metadata" "annotations" "cairn/archives" "{}" $existing | fromJson -}}
{{- $requested := include "cairn.majorVersion" ($existing.spec | default dict) -}}
{{- $current := dig "status" "pgDataImageInfo" "majorVersion" $requested $existing | toString -}}
{{- $new := include "cairn.majorVersion" $spec | default $requested -}}
{{- $isChartBackup := (include "cairn.backup" . | fromYaml).destination -}}
{{- if $current -}}
  {{- $used := include "cairn.serverNameOf" (dict "name" $existing.metadata.name "spec" $existing.spec) -}}
  {{- /* A Cluster of an older chart has no annotation, and its backup may be suspended. */ -}}
  {{- if and $isChartBackup (not $archives) }}{{ $used = $used | default $existing.metadata.name }}{{ end -}}
  {{- if $used }}{{ $archives = merge $archives (dict $used $current) }}{{ end -}}
  {{- if ne $existing.metadata.name $name -}}
    {{- $source := include "cairn.restoreServerName" . -}}
    {{- if ne (get $archives $source | default $new) $new -}}
      {{- fail (printf "the backups in %s need PostgreSQL %s, but the image has %s. Set clusters.cloudNativePG.spec.imageName and %s as they were at the time of the backup. %s" $source (get $archives $source) $new $key $guide) -}}
    {{- end -}}
  {{- else if lt (int $new) (int $current) -}}
    {{- fail (printf "the catalog has PostgreSQL %s, and only a restore can return to %s. Correct the image in clusters.cloudNativePG.spec. %s" $current $new $guide) -}}
  {{- else if and (gt (int $new) (int $requested)) (ne (dig "status" "phase" "" $existing) "Cluster in healthy state") -}}
    {{- fail (printf "the Cluster %s is not healthy. An upgrade to PostgreSQL %s stops all instances, and would then wait for a lost one. Repair the Cluster first. %s" $name $new $guide) -}}
  {{- end -}}
{{- end -}}
{{- $directory := include "cairn.serverNameOf" (dict "name" $name "spec" $spec) -}}
{{- if and $directory $new -}}
  {{- if ne (get $archives $directory | default $new) $new -}}
    {{- $advice := ternary "Change the archiver's serverName" (printf "Change %s, for example to pg%s," $key $new) (empty $isChartBackup) -}}
    {{- fail (printf "PostgreSQL %s would overwrite the archived WAL of PostgreSQL %s in %s. %s together with the image. %s" $new (get $archives $directory) $directory $advice $guide) -}}
  {{- end -}}
  {{- $_ := set $archives $directory $new -}}
{{- end -}}
{{- toJson $archives -}}
{{- end }}
