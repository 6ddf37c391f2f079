{{- /* The CloudNativePG Cluster that holds the catalog. */ -}}

{{- define "cairn.hasDatabase" -}}
{{- if and (eq .Values.mode "clusters") (not .Values.clusters.postgresql.connection) }}yes{{ end -}}
{{- end }}

{{- define "cairn.databaseName" -}}
{{ .Values.clusters.cloudNativePG.name | default (printf "%s-catalog" (include "cairn.name" .)) }}
{{- end }}

{{- /*
Refuses the values with which the promotion gate cannot work (ADR 121). The gateways connect to every instance (ADR 32), and the chart
cannot add that Service's name to a certificate that the administrator supplies.
*/ -}}
{{- define "cairn.checkPromotionGate" -}}
{{- $key := "clusters.cloudNativePG" -}}
{{- $settings := .Values.clusters.cloudNativePG -}}
{{- $steps := list -}}
{{- range $name, $unsafe := dict "promotionGate" "false" "witness" "false" "earlyFailover" "false" "primaryLease" "false" "acceptLostWrites" "true" -}}
  {{- if eq (get $settings $name | toString) $unsafe }}{{ $steps = append $steps (printf "remove %s.%s=%s" $key $name $unsafe) }}{{ end -}}
{{- end -}}
{{- if and (dig "certificates" "serverTLSSecret" "" $settings.spec) (ne (toString $settings.witness) "true") -}}
  {{- $steps = append $steps (printf "add the DNS name %s to the certificate in serverTLSSecret, and then set %s.witness=true" (include "cairn.databaseHost" .) $key) -}}
{{- end -}}
{{- if ne (int (dig "instances" $settings.instances $settings.spec)) 3 }}{{ $steps = append $steps (printf "set %s%s.instances=3" $key (ternary ".spec" "" (hasKey $settings.spec "instances"))) }}{{ end -}}
{{- if not .Values.operator.enabled }}{{ $steps = append $steps "set operator.enabled=true" }}{{ end -}}
{{- if lt (int .Values.operator.replicas) 2 }}{{ $steps = append $steps "set operator.replicas=2" }}{{ end -}}
{{- with $steps -}}
  {{- fail (printf "the catalog needs the promotion gate, without which a failover can lose acknowledged writes: %s. See docs/operations/kubernetes.md#the-promotion-gate" (join "; " .)) -}}
{{- end -}}
{{- end }}

{{- /* An existing PostgreSQL needs a witness for the gate's record, or the declaration that it has no gate. */ -}}
{{- define "cairn.checkFailover" -}}
{{- $key := "clusters.postgresql" -}}
{{- $given := include "cairn.environment" . | fromYaml -}}
{{- $isExternal := eq ($given.CAIRN_POSTGRESQL_FAILOVER | default .Values.clusters.postgresql.failover | toString) "external" -}}
{{- $hasWitness := or .Values.clusters.postgresql.patroni.etcd $given.CAIRN_PATRONI_ETCD $given.CAIRN_CLOUDNATIVEPG_CLUSTER -}}
{{- if include "cairn.hasDatabase" . -}}
  {{- if $isExternal -}}
    {{- fail (printf "%s.failover=external needs %s.connection: the chart's own database always has the promotion gate. Remove the value" $key $key) -}}
  {{- end -}}
{{- else if not (or $isExternal $hasWitness (eq (toString $given.CAIRN_POSTGRESQL_REPLICATION) "waived")) -}}
  {{- fail (printf "the PostgreSQL in %s.connection has no promotion gate, so a failover could lose acknowledged writes. Under Patroni, install the gate and set %s.patroni.etcd. If someone else is responsible for its failover, set %s.failover=external. See docs/how-to/manual-setup.md" $key $key $key) -}}
{{- end -}}
{{- end }}

{{- /*
Why the control plane may not survive the loss of a zone, or nothing. Reading Nodes needs cluster-wide permissions, and a managed
control plane has none.
*/ -}}
{{- define "cairn.controlPlaneRisk" -}}
{{- $zones := list -}}
{{- $isChecked := dig "checkControlPlane" true .Values.clusters.cloudNativePG -}}
{{- if include "cairn.readsNodes" . -}}
  {{- range (lookup "v1" "Node" "" "").items -}}
    {{- $labels := .metadata.labels | default dict -}}
    {{- if hasKey $labels "node-role.kubernetes.io/control-plane" -}}
      {{- $zones = append $zones (get $labels "topology.kubernetes.io/zone" | default .metadata.name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $risks := list -}}
{{- range uniq $zones -}}
  {{- $count := sub (len $zones) (len (without $zones .)) -}}
  {{- if ge (mul 2 $count) (len $zones) -}}
    {{- $risks = append $risks (printf "WARNING: %d of %d control plane nodes are in %s." $count (len $zones) .) -}}
  {{- end -}}
{{- end -}}
{{- if $risks }}{{ first $risks }}{{ else if and $isChecked (not $zones) }}The chart cannot see the control plane's nodes.{{ end -}}
{{- end }}

{{- /* The number of zones that run CloudNativePG's operator, if it is known. The pods behind its webhook are its replicas. */ -}}
{{- define "cairn.cloudNativePGZones" -}}
{{- if and (dig "checkControlPlane" true .Values.clusters.cloudNativePG) (include "cairn.clusterFields" . | fromJson) -}}
  {{- $configuration := lookup "admissionregistration.k8s.io/v1" "ValidatingWebhookConfiguration" "" "cnpg-validating-webhook-configuration" -}}
  {{- with dig "clientConfig" "service" dict (first ($configuration.webhooks | default (list dict))) -}}
    {{- $service := . -}}
    {{- $zones := list -}}
    {{- range (lookup "discovery.k8s.io/v1" "EndpointSlice" .namespace "").items -}}
      {{- if eq (dig "metadata" "labels" "kubernetes.io/service-name" "" .) $service.name -}}
        {{- range .endpoints -}}
          {{- if dig "conditions" "ready" true . }}{{ $zones = append $zones (.zone | default .nodeName) }}{{ end -}}
        {{- end -}}
      {{- end -}}
    {{- end -}}
    {{- len (uniq $zones) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- define "cairn.databaseHost" -}}
{{ include "cairn.databaseName" . }}-instances
{{- end }}

{{- /* The chart's defaults, with clusters.cloudNativePG.spec merged over them. */ -}}
{{- define "cairn.databaseSpec" -}}
{{- $spec := mergeOverwrite (include "cairn.databaseDefaults" . | fromYaml) (include "cairn.databasePods" . | fromYaml) (include "cairn.backupSpec" . | fromYaml) -}}
{{- $spec = mergeOverwrite $spec (deepCopy .Values.clusters.cloudNativePG.spec) -}}
{{- with include "cairn.pullSecrets" (dict "root" . "component" "catalog") | fromJsonArray }}{{ $_ := set $spec "imagePullSecrets" . }}{{ end -}}
{{- if include "cairn.separatesDatacentres" . -}}
  {{- with $spec.affinity -}}
    {{- if or (ne .topologyKey "topology.kubernetes.io/zone") (ne .podAntiAffinityType "required") (eq (toString .enablePodAntiAffinity) "false") -}}
      {{- fail "clusters.cloudNativePG.spec.affinity would let two instances share a datacentre. Remove its topologyKey, podAntiAffinityType and enablePodAntiAffinity, or state a lower number in clusters.datacentres" -}}
    {{- end -}}
  {{- end -}}
  {{- include "cairn.requireDatacentre" (dict "affinity" $spec.affinity) -}}
{{- end -}}
{{- include "cairn.selectArchiver" (dict "root" . "spec" $spec) -}}
{{- include "cairn.addBackupParameters" (dict "root" . "spec" $spec) -}}
{{- include "cairn.addWalLookup" (dict "root" . "spec" $spec) -}}
{{- if include "cairn.restoreSource" . -}}
  {{- $_ := set $spec "externalClusters" (append ($spec.externalClusters | default list) (include "cairn.restoreCluster" . | fromYaml)) -}}
{{- end -}}
{{- $_ := set $spec "bootstrap" (include "cairn.bootstrap" . | fromYaml) -}}
{{- if not (or $spec.imageName $spec.imageCatalogRef) -}}
  {{- $spec = mergeOverwrite $spec (include "cairn.databaseImage" . | fromYaml) -}}
{{- end -}}
{{- $certificates := $spec.certificates | default dict -}}
{{- if not $certificates.serverTLSSecret -}}
  {{- $names := append ($certificates.serverAltDNSNames | default list) (printf "%s-instances" (include "cairn.databaseName" .)) -}}
  {{- $_ := set $spec "certificates" (set $certificates "serverAltDNSNames" (uniq $names)) -}}
{{- end -}}
{{- $parameters := $spec.postgresql.parameters -}}
{{- if not (hasKey $parameters "max_slot_wal_keep_size") -}}
  {{- /*
  CloudNativePG keeps the replication slot of an offline standby, and even an idle store writes WAL.
  Slots may hold a quarter of the data volume, or half of a dedicated WAL volume.
  */ -}}
  {{- $limit := div (include "cairn.walMebibytes" $spec) (ternary 4 2 (empty $spec.walStorage)) -}}
  {{- $_ := set $parameters "max_slot_wal_keep_size" (printf "%dMB" (max 1 $limit)) -}}
{{- end -}}
{{- $_ := merge $parameters (include "cairn.databaseSizes" (dict "root" . "spec" $spec) | fromYaml) -}}
{{- toYaml $spec -}}
{{- end }}

{{- /*
PostgreSQL's sizes for a `spec`. A change of shared_buffers restarts PostgreSQL, so an existing Cluster keeps what it has, and a
restored one gets that of the Cluster that it replaces. Without lookups the Cluster may exist, so the chart sets none.
*/ -}}
{{- define "cairn.databaseSizes" -}}
{{- $root := .root -}}
{{- $existing := include "cairn.existingDatabase" $root | fromJson -}}
{{- $sizes := pick (dig "spec" "postgresql" "parameters" dict $existing) "shared_buffers" "max_wal_size" -}}
{{- if and (not $existing) (or (include "cairn.clusterFields" $root | fromJson) (lookup "v1" "ConfigMap" $root.Release.Namespace "kube-root-ca.crt")) -}}
  {{- /* CloudNativePG refuses buffers above the request. PostgreSQL's defaults are the lower bounds. */ -}}
  {{- $resources := .spec.resources | default dict -}}
  {{- $memory := ($resources.requests).memory | default ($resources.limits).memory | default 0 -}}
  {{- $buffers := min 8192 (div (include "cairn.mebibytes" $memory) 4) -}}
  {{- $wal := min 16384 (div (include "cairn.walMebibytes" .spec) 10) -}}
  {{- if gt $buffers 128 }}{{ $_ := set $sizes "shared_buffers" (printf "%dMB" $buffers) }}{{ end -}}
  {{- if gt $wal 1024 }}{{ $_ := set $sizes "max_wal_size" (printf "%dMB" $wal) }}{{ end -}}
{{- end -}}
{{- toYaml $sizes -}}
{{- end }}

{{- /* The size of the volume that holds the WAL, from a Cluster's spec. */ -}}
{{- define "cairn.walMebibytes" -}}
{{- $volume := .walStorage | default .storage -}}
{{ include "cairn.mebibytes" ($volume.size | default (dig "pvcTemplate" "resources" "requests" "storage" .storage.size $volume)) }}
{{- end }}

{{- define "cairn.databaseDefaults" -}}
{{- with .Values.clusters.cloudNativePG -}}
instances: {{ .instances }}
storage:
  size: {{ .size | quote }}
  {{- with .storageClass }}
  storageClass: {{ . }}
  {{- end }}
{{- with .resources }}
resources: {{- toYaml . | nindent 2 }}
{{- end }}
affinity:
  podAntiAffinityType: {{ include "cairn.antiAffinity" $ }}
  topologyKey: {{ include "cairn.failureDomain" $ }}
postgresql:
  synchronous: {method: any, number: 1, dataDurability: required, failoverQuorum: true}
  parameters:
    # A gateway opens up to 36 connections, and a rolling update adds one gateway per zone. Stopped gateways count as the
    # default two, because lowering this parameter restarts PostgreSQL.
    max_connections: {{ add 100 (mul 3 40 (add1 (int $.Values.gateway.replicas | default 2))) | quote }}
    max_locks_per_transaction: "256"
    # A new primary commits nothing until a standby has reconnected. The default is 5 s.
    wal_retrieve_retry_interval: 1s
probes:
  liveness:
    # The check stops a healthy primary that reaches neither the API server nor one standby. A primary that cannot renew its Lease
    # also stops without it, once a peer reports a failover. Other applications would still need it (ADR 65).
    isolationCheck: {enabled: false}
    # A hung instance manager ignores SIGTERM.
    terminationGracePeriodSeconds: 10
  # The operator fails over only from an unready pod, and standbys reach only a ready primary.
  readiness: {periodSeconds: 2, failureThreshold: 5}
smartShutdownTimeout: 0
# This is the default. A CloudNativePG before 1.31 lacks the field, so the API server refuses this Cluster even if no hook runs.
immediateShutdownTimeout: 30
{{- if not .spec.primaryLease }}
# The Lease must outlast the grace period above by 5 s. An early failover does not wait for it, and a switchover polls it.
primaryLease: {leaseDurationSeconds: 15, renewDeadlineSeconds: 10, retryPeriodSeconds: 1}
{{- end }}
{{- end }}
{{- end }}

{{- /*
The image fields for values that name no image. CloudNativePG treats a new image as an upgrade of PostgreSQL, so an existing Cluster
keeps its own, and a restored one gets that of the Cluster that it replaces. Only a new, empty Cluster gets the pinned image.

Argo CD reports the cluster's APIs, but cannot look anything up and renders every sync as an installation. The Cluster may exist
then, so the chart leaves the image to CloudNativePG, which chooses it once.
*/ -}}
{{- define "cairn.databaseImage" -}}
{{- $hasApi := .Capabilities.APIVersions.Has "postgresql.cnpg.io/v1" -}}
{{- $existing := include "cairn.existingDatabase" . | fromJson -}}
{{- $isNew := and .Release.IsInstall (not $hasApi) -}}
{{- if $hasApi -}}
  {{- $isNew = or (include "cairn.clusterFields" . | fromJson) (lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt") -}}
{{- end -}}
{{- if $existing -}}
  {{- /* An image that CloudNativePG's webhook chose has no field manager. Claiming it would make a rollback remove it. */ -}}
  {{- $managers := $existing.metadata.managedFields -}}
  {{- $isDefaulted := and $managers (not (regexMatch "f:image(Name|CatalogRef)" (toJson $managers))) -}}
  {{- if not (and $isDefaulted (eq $existing.metadata.name (include "cairn.databaseName" .))) -}}
    {{- toYaml (pick $existing.spec "imageName" "imageCatalogRef") -}}
  {{- end -}}
{{- else if include "cairn.restoreSource" . -}}
  {{- /* The backup reporter records the image of the lost Cluster. That of chart 0.4.0 runs in it. */ -}}
  {{- $reporter := lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-backup-reporter" (include "cairn.name" .)) -}}
  {{- $recorded := and $reporter (dig "metadata" "annotations" "cairn/postgresql-image" (first $reporter.spec.template.spec.containers).image $reporter) -}}
  {{- if $recorded -}}
imageName: {{ $recorded }}
  {{- else if $isNew -}}
imageName: {{ include "cairn.pinnedDatabaseImage" . }}
  {{- end -}}
{{- else if and $isNew (hasKey (include "cairn.bootstrap" . | fromYaml) "initdb") -}}
imageName: {{ include "cairn.pinnedDatabaseImage" . }}
{{- end -}}
{{- end }}

{{- /* Only the deprecated `system` images have barman-cloud, which the built-in backup needs. */ -}}
{{- define "cairn.pinnedDatabaseImage" -}}
{{- $flavour := ternary "system" "standard" (empty (include "cairn.backupPlugin" .)) -}}
{{ include "cairn.imageReference" (dict "root" . "image" (printf "ghcr.io/cloudnative-pg/postgresql:18.7-%s-trixie" $flavour)) }}
{{- end }}

{{- /* The Cluster that the installed release's gateways connect to, if any. */ -}}
{{- define "cairn.databaseInUse" -}}
{{- $config := dig "data" "cairn.toml" "" (lookup "v1" "ConfigMap" .Release.Namespace (include "cairn.name" .)) -}}
{{- $host := "host=([a-z0-9-]+)-(rw|instances) port=5432 " -}}
{{- regexReplaceAll $host (regexFind $host $config) "${1}" -}}
{{- end }}

{{- /* The Cluster as it exists, or else the one that it replaces, as JSON. It is empty without lookups. */ -}}
{{- define "cairn.existingDatabase" -}}
{{- $existing := dict -}}
{{- if .Capabilities.APIVersions.Has "postgresql.cnpg.io/v1" -}}
  {{- range $name := list (include "cairn.databaseName" .) (include "cairn.databaseInUse" .) | compact | uniq -}}
    {{- $existing = $existing | default (lookup "postgresql.cnpg.io/v1" "Cluster" $.Release.Namespace $name) -}}
  {{- end -}}
{{- end -}}
{{- toJson $existing -}}
{{- end }}

{{- /* CloudNativePG accepts one bootstrap method, and each method defaults to a database and an owner named "app". */ -}}
{{- define "cairn.bootstrap" -}}
{{- $key := "clusters.cloudNativePG.spec.bootstrap" -}}
{{- $methods := dict -}}
{{- range $method, $settings := .Values.clusters.cloudNativePG.spec.bootstrap -}}
  {{- if $settings }}{{ $_ := set $methods $method (deepCopy $settings) }}{{ end -}}
{{- end -}}
{{- with include "cairn.restoreSource" . -}}
  {{- /* The settings of initdb describe how the lost Cluster began. Only its password Secret still applies. */ -}}
  {{- $recovery := merge ($methods.recovery | default dict) (pick ($methods.initdb | default dict) "secret") -}}
  {{- if or $recovery.source $recovery.backup $recovery.volumeSnapshots -}}
    {{- fail (printf "clusters.cloudNativePG.restore.from conflicts with the source in %s.recovery. Remove one of them" $key) -}}
  {{- end -}}
  {{- with $.Values.clusters.cloudNativePG.restore.time }}{{ $_ := set $recovery "recoveryTarget" (dict "targetTime" .) }}{{ end -}}
  {{- with $.Values.clusters.cloudNativePG.restore.backupID -}}
    {{- $_ := set $recovery "recoveryTarget" (set ($recovery.recoveryTarget | default dict) "backupID" .) -}}
  {{- end -}}
  {{- $methods = set (omit $methods "initdb") "recovery" (set $recovery "source" .) -}}
{{- end -}}
{{- if gt (len $methods) 1 -}}
  {{- fail (printf "%s: CloudNativePG accepts one method, but %s are set" $key (keys $methods | sortAlpha | join " and ")) -}}
{{- end -}}
{{- $methods = $methods | default (dict "initdb" dict) -}}
{{- range $method, $settings := $methods -}}
  {{- range $field := list "database" "owner" -}}
    {{- if ne (get $settings $field | default "cairn") "cairn" -}}
      {{- fail (printf "%s.%s.%s must be \"cairn\": the gateways connect with that name" $key $method $field) -}}
    {{- end -}}
    {{- $_ := set $settings $field "cairn" -}}
  {{- end -}}
  {{- /* The other methods copy a whole instance, including this grant and these functions. */ -}}
  {{- if eq $method "initdb" -}}
    {{- $statements := append ($settings.postInitApplicationSQL | default list) "GRANT pg_read_all_stats TO cairn" -}}
    {{- $statements = append $statements ($.Files.Get "files/cloudnativepg.sql" | trim) -}}
    {{- $_ := set $settings "postInitApplicationSQL" (uniq $statements) -}}
  {{- end -}}
{{- end -}}
{{- toYaml $methods -}}
{{- end }}

{{- /*
The checksum of the SQL functions with which the catalog was created, for an annotation of the Cluster. A restored catalog inherits it.
It is empty if the chart cannot tell.
*/ -}}
{{- define "cairn.initialFunctions" -}}
{{- with include "cairn.existingDatabase" . | fromJson -}}
{{ dig "metadata" "annotations" "cairn/initial-functions" "" . }}
{{- else -}}
  {{- $hasLookups := or (include "cairn.clusterFields" . | fromJson) (lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt") -}}
  {{- if and $hasLookups (hasKey (include "cairn.bootstrap" . | fromYaml) "initdb") }}{{ include "cairn.functionsChecksum" . }}{{ end -}}
{{- end -}}
{{- end }}

{{- define "cairn.functionsChecksum" -}}
{{ .Files.Get "files/cloudnativepg.sql" | sha256sum | trunc 16 }}
{{- end }}

{{- /* Whether a Job creates the SQL functions, because the catalog may lack the current ones. */ -}}
{{- define "cairn.installsFunctions" -}}
{{- if and (include "cairn.hasDatabase" .) (dig "installFunctions" true .Values.clusters.cloudNativePG) -}}
  {{- if ne (include "cairn.initialFunctions" .) (include "cairn.functionsChecksum" .) }}yes{{ end -}}
{{- end -}}
{{- end }}

{{- /* CloudNativePG generates these two Secrets only if the spec names no others. */ -}}
{{- define "cairn.databasePasswordSecret" -}}
{{- $settings := include "cairn.bootstrap" . | fromYaml | values | first -}}
{{ dig "secret" "name" (printf "%s-app" (include "cairn.databaseName" .)) $settings }}
{{- end }}

{{- define "cairn.databaseCaSecret" -}}
{{ dig "certificates" "serverCASecret" (printf "%s-ca" (include "cairn.databaseName" .)) .Values.clusters.cloudNativePG.spec }}
{{- end }}

{{- /*
The schemas of the fields in the installed Cluster's spec, as JSON. Reading the CRD needs cluster-wide permissions, so a release
with only namespaced resources gets none.
*/ -}}
{{- define "cairn.clusterFields" -}}
{{- $fields := dict -}}
{{- if or .Values.operator.enabled (include "cairn.installsCrd" .) -}}
  {{- $crd := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "clusters.postgresql.cnpg.io" -}}
  {{- range dig "spec" "versions" list $crd -}}
    {{- if eq .name "v1" }}{{ $fields = .schema.openAPIV3Schema.properties.spec.properties }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- toJson $fields -}}
{{- end }}

{{- /* The promotion gate needs the primary Lease of CloudNativePG 1.31, which also added immediateShutdownTimeout. */ -}}
{{- define "cairn.checkCloudNativePG" -}}
{{- with include "cairn.clusterFields" . | fromJson -}}
  {{- if not (hasKey . "immediateShutdownTimeout") -}}
    {{- fail "the catalog needs CloudNativePG 1.31 or later, because a failover can lose acknowledged writes without the promotion gate. Upgrade CloudNativePG first. See docs/operations/kubernetes.md#prepare-cloudnativepg" -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- /* Refuses upgrades that would silently skip a restore, or serve two catalogs or an empty one on the same zones. */ -}}
{{- define "cairn.checkRestore" -}}
{{- if .Capabilities.APIVersions.Has "postgresql.cnpg.io/v1" -}}
  {{- $guide := "See docs/operations/clustered-backup.md#restore-with-values" -}}
  {{- $name := include "cairn.databaseName" . -}}
  {{- $existing := lookup "postgresql.cnpg.io/v1" "Cluster" .Release.Namespace $name -}}
  {{- $isEmpty := hasKey (include "cairn.bootstrap" . | fromYaml) "initdb" -}}
  {{- $isIgnored := and (not $isEmpty) (dig "spec" "bootstrap" "initdb" dict $existing) -}}
  {{- if and $existing (include "cairn.restoreSource" .) -}}
    {{- $done := dig "spec" "bootstrap" "recovery" dict $existing -}}
    {{- $wanted := (include "cairn.bootstrap" . | fromYaml).recovery -}}
    {{- $target := $wanted.recoveryTarget | default dict -}}
    {{- /* Values that name no base backup agree with any. */ -}}
    {{- $doneTarget := omit ($done.recoveryTarget | default dict) (ternary "" "backupID" (hasKey $target "backupID")) -}}
    {{- $isIgnored = not (and (deepEqual $done.source $wanted.source) (deepEqual $doneTarget $target)) -}}
  {{- end -}}
  {{- if $isIgnored -}}
    {{- fail (printf "the Cluster %s already exists, so CloudNativePG would ignore the restore. Set clusters.cloudNativePG.name to a new name. %s" $name $guide) -}}
  {{- end -}}
  {{- $inUse := include "cairn.databaseInUse" . -}}
  {{- /* A completed Backup distinguishes a lost Cluster from one that a failed installation never created. */ -}}
  {{- if and (eq $inUse $name) (not $existing) (or $isEmpty (include "cairn.restoreSource" .)) (.Capabilities.APIVersions.Has "postgresql.cnpg.io/v1/Backup") -}}
    {{- range (lookup "postgresql.cnpg.io/v1" "Backup" .Release.Namespace "").items -}}
      {{- if and (eq .spec.cluster.name $name) (eq (dig "status" "phase" "" .) "completed") -}}
        {{- fail (printf "the Cluster %s is gone, and this upgrade would create it without its data. Restore its backup. %s" $name $guide) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- if and $inUse (ne $inUse $name) -}}
    {{- if and $isEmpty (not $existing) -}}
      {{- fail (printf "clusters.cloudNativePG.name: %s would be an empty catalog in place of %s. Set clusters.cloudNativePG.restore.from. %s" $name $inUse $guide) -}}
    {{- end -}}
    {{- if int .Values.gateway.replicas -}}
      {{- fail (printf "set gateway.replicas=0 to switch the catalog from %s to %s: gateways on two catalogs would delete each other's data. %s" $inUse $name $guide) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}
