{{- include "cairn.checkBackup" . -}}
{{- $backup := include "cairn.backup" . | fromYaml -}}
{{- if $backup.destination }}
{{- $cluster := include "cairn.databaseName" . -}}
{{- $spec := include "cairn.databaseSpec" . | fromYaml -}}
{{- $component := dict "root" . "component" "backup" -}}
{{- $metadata := include "cairn.metadata" $component -}}
{{- $name := printf "%s-backup-reporter" (include "cairn.name" .) -}}
{{- /* With the first two files, the reporter tries a standby's WAL lookup. */ -}}
{{- $scripts := dict "sitecustomize.py" (.Files.Get "files/wal_lookup.py") "standby.signal" "" -}}
{{- range list "report_backup.py" "repository.py" "verify_restore.py" "inspect_backup.py" "backup_risks.py" "log_queue.py" -}}
  {{- $_ := set $scripts . ($.Files.Get (print "files/" .)) -}}
{{- end -}}
{{- $plugin := include "cairn.backupPlugin" . -}}
{{- $isArchiving := include "cairn.archivesWal" . -}}
# Checks the repository, reports the last restorable point to the catalog, verifies a restore, and repairs a gap.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  # A restore needs the image and the method after the Cluster is gone.
  {{- include "cairn.metadata" (dict "root" . "component" "backup" "annotations" (dict "cairn/postgresql-image" (include "cairn.knownClusterImage" .) "cairn/backup-method" (include "cairn.backupMethod" .))) | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- include "cairn.selector" $component | nindent 6 }}
  template:
    metadata: {{- include "cairn.podMetadata" (dict "root" . "component" "backup" "usesApi" true "annotations" (dict "checksum/script" (toJson $scripts | sha256sum))) | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "cairn.podSpec" $component | nindent 6 }}
      containers:
        - name: reporter
          # The image that runs barman-cloud has Python, boto3 and psycopg2, and is on the nodes already.
          image: {{ ternary (include "cairn.clusterImage" .) (include "cairn.imageReference" (dict "root" . "image" $backup.image)) (empty $plugin) }}
          command:
            - python3
            - /etc/cairn/script/report_backup.py
            - {{ printf "%s/%s" $backup.destination (include "cairn.serverName" .) | quote }}
            {{- with $backup.endpoint }}
            - {{ printf "--endpoint=%s" . | quote }}
            {{- end }}
            {{- if $isArchiving }}
            - {{ include "cairn.baseBackup" . | fromYaml | toJson | print "--base-backup=" | quote }}
            - {{ print "--image=" $backup.image | quote }}
            - --volume-mib={{ include "cairn.walMebibytes" $spec | int64 }}
            {{- if $spec.walStorage }}
            - --wal-volume
            {{- end }}
            {{- if dig "fastLookups" true $backup }}
            - --lookup-hook=/etc/cairn/script
            {{- end }}
            {{- end }}
            {{- if include "cairn.restoreSource" . }}
            - {{ printf "--restored-from=%s/%s" $backup.destination (include "cairn.restoreServerName" .) | quote }}
            {{- end }}
            - --credentials=/etc/cairn/credentials
            - --password-file=/etc/cairn/postgresql/password
            {{- with (include "cairn.environment" . | fromYaml).CAIRN_POSTGRESQL_SCHEMA }}
            - {{ printf "--schema=%s" . | quote }}
            {{- end }}
          env:
            - {name: PGHOST, value: {{ $cluster }}-rw}
            - {name: PGUSER, value: cairn}
            - {name: PGDATABASE, value: cairn}
            - {name: PGAPPNAME, value: backup-reporter}
            - {name: PGSSLMODE, value: verify-full}
            - {name: PGSSLROOTCERT, value: /etc/cairn/postgresql-ca/ca.crt}
            {{- with $backup.region }}
            - {name: AWS_DEFAULT_REGION, value: {{ quote . }}}
            {{- end }}
            {{- if $backup.caSecret }}
            - {name: AWS_CA_BUNDLE, value: /etc/cairn/s3-ca/ca.crt}
            {{- end }}
            {{- /* Such as the proxy through which the instances reach the bucket. */}}
            {{- with (.Values.clusters.cloudNativePG.spec).env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with $spec.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          resources: {{- toYaml $backup.resources | nindent 12 }}
          securityContext: {{- include "cairn.containerSecurity" $component | nindent 12 }}
          volumeMounts:
            {{- range list "script" "credentials" "postgresql" "postgresql-ca" (ternary "" "s3-ca" (empty $backup.caSecret)) | compact }}
            - {name: {{ . }}, mountPath: /etc/cairn/{{ . }}, readOnly: true}
            {{- end }}
      volumes:
        - {name: script, configMap: {name: {{ $name }}}}
        - name: credentials
          secret:
            secretName: {{ quote $backup.credentialsSecret }}
            defaultMode: 0400
            items: [{key: accessKeyID, path: accessKeyID}, {key: secretAccessKey, path: secretAccessKey}]
        - {name: postgresql, secret: {secretName: {{ include "cairn.databasePasswordSecret" . }}, defaultMode: 0400}}
        - {name: postgresql-ca, secret: {secretName: {{ include "cairn.databaseCaSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- with $backup.caSecret }}
        - {name: s3-ca, secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
data: {{- toYaml $scripts | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-wal-lookup
  {{- $metadata | nindent 2 }}
data:
  wal_lookup.py: {{ .Files.Get "files/wal_lookup.py" | quote }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [postgresql.cnpg.io], resources: [backups], verbs: [list, create]}
  - {apiGroups: [postgresql.cnpg.io], resources: [clusters], resourceNames: [{{ quote $cluster }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- if $plugin }}
{{- $own := dig "backup" dict (.Values.clusters.cloudNativePG.spec | default dict) | default dict }}
{{- $settings := mergeOverwrite (include "cairn.barmanSettings" . | fromYaml) (deepCopy $own) }}
{{- $stores := dict $cluster (dict "retentionPolicy" $settings.retentionPolicy "configuration" $settings.barmanObjectStore) }}
{{- if include "cairn.restoreSource" . }}
{{- $_ := set $stores (print $cluster "-restore") (dict "configuration" (include "cairn.restoreStore" . | fromYaml)) }}
{{- end }}
{{- range $store, $fields := $stores }}
---
apiVersion: barmancloud.cnpg.io/v1
kind: ObjectStore
metadata:
  name: {{ $store }}
  # The Cluster outlives the release, and does not fail over without it.
  {{- include "cairn.metadata" (dict "root" $ "component" "backup" "keep" true) | nindent 2 }}
spec:
  {{- toYaml $fields | nindent 2 }}
  instanceSidecarConfiguration:
    resources:
      # On a busy node, this is the archiver's share against PostgreSQL.
      requests: {cpu: 200m, memory: 128Mi}
      {{- /* A quota that demands limits of PostgreSQL demands them of its sidecar too. */}}
      {{- with ($spec.resources).limits }}
      limits: {{ pick . "cpu" "memory" | toJson }}
      {{- end }}
{{- end }}
{{- end }}
{{- with $backup.region }}
---
# CloudNativePG reads the region only from a Secret.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "cairn.name" $ }}-backup-region
  # The Cluster outlives the release, and cannot archive without it.
  {{- include "cairn.metadata" (dict "root" $ "component" "backup" "keep" true) | nindent 2 }}
data:
  region: {{ b64enc . }}
{{- end }}
{{- if $isArchiving }}
---
apiVersion: postgresql.cnpg.io/v1
kind: ScheduledBackup
metadata:
  # Another Cluster or directory gives another name, and so an immediate backup.
  name: {{ $cluster }}-{{ print $backup.endpoint $backup.destination ($backup.serverNameSuffix | default "") | sha256sum | trunc 6 }}
  {{- $metadata | nindent 2 }}
spec:
  {{- include "cairn.baseBackup" . | nindent 2 }}
  # CloudNativePG's first field is the second.
  schedule: {{ print "0 " $backup.schedule | quote }}
  # It fails on a running Cluster whose pods do not have the plugin yet. The reporter then requests another.
  immediate: true
  # Deleting a Backup resource leaves its files in the bucket.
  backupOwnerReference: self
{{- end }}
{{- end }}
