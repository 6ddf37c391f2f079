{{- /* Refuses combinations of values that cannot work, and names the cause. Renders nothing. */ -}}
{{- $key := printf "%s.zones" .Values.mode }}
{{- $zones := (get .Values .Values.mode).zones }}
{{- if ne (len $zones) 3 }}{{ fail (printf "%s: a store needs exactly three zones, but the list has %d" $key (len $zones)) }}{{ end }}
{{- $names := list }}
{{- range $zones }}
  {{- if has .name $names }}{{ fail (printf "%s: the zone name %q appears twice" $key .name) }}{{ end }}
  {{- $names = append $names .name }}
{{- end }}

{{- if and (dig "erasureCoding" "classes" list .Values.gateway) (not (dig "erasureCoding" "acceptSharedDisks" false .Values.gateway)) }}
  {{- if or (ne .Values.mode "clusters") (and (include "cairn.hasSeaweedfs" .) (lt (int .Values.clusters.seaweedfs.volumeServers) 3)) }}
    {{- fail "gateway.erasureCoding.classes needs mode clusters and clusters.seaweedfs.volumeServers of 3 or more. With fewer disks, the loss of a zone and one more disk loses the objects. Set gateway.erasureCoding.acceptSharedDisks to accept that" }}
  {{- end }}
{{- end }}

{{- if eq .Values.mode "clusters" }}
  {{- $weed := .Values.clusters.seaweedfs }}
  {{- if and .Values.operator.enabled (has "operator" $names) }}
    {{- fail "clusters.zones: a zone named \"operator\" would share its Deployment name with the operator. Choose another name" }}
  {{- end }}
  {{- if and (.Values.cosi).enabled (has "cosi" $names) }}
    {{- fail "clusters.zones: a zone named \"cosi\" would share its Deployment name with the COSI driver. Choose another name" }}
  {{- end }}
  {{- include "cairn.checkDatacentres" . }}
  {{- $masters := list }}
  {{- range $zone := $zones }}
    {{- range .masters }}
      {{- if has . $masters }}
        {{- fail (printf "clusters.zones: the master %s is listed for two zones. Each zone needs its own SeaweedFS cluster" .) }}
      {{- end }}
    {{- end }}
    {{- $masters = concat $masters (.masters | default list) }}
    {{- if and .replication (not .masters) }}
      {{- $setting := printf "clusters.zones: replication %q of zone %s" .replication .name }}
      {{- if not (hasPrefix "00" .replication) }}
        {{- fail (printf "%s needs several data centers or racks, but the chart runs each zone as one rack. Use \"00N\" for N extra copies" $setting) }}
      {{- end }}
      {{- $copies := add1 (atoi .replication) }}
      {{- if gt $copies (int64 $weed.volumeServers) }}
        {{- fail (printf "%s needs %d volume servers. Raise clusters.seaweedfs.volumeServers" $setting $copies) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if include "cairn.hasSeaweedfs" . }}
    {{- if and (gt (int64 $weed.volumeSizeLimitMB) 30720) (not (contains "large_disk" $weed.image)) }}
      {{- fail "clusters.seaweedfs.volumeSizeLimitMB: the standard SeaweedFS build does not start above 30720. Lower it, or use an image tagged large_disk" }}
    {{- end }}
    {{- if not .Values.networkPolicy.enabled }}
      {{- fail "networkPolicy.enabled must be true when the chart runs SeaweedFS, because the servers of an older chart authenticate no client until their restart" }}
    {{- end }}
    {{- if or (not .Values.operator.enabled) (lt (int .Values.operator.replicas) 1) }}
      {{- fail "the chart's SeaweedFS needs the operator, which issues and renews its certificates: set operator.enabled=true, with at least one replica" }}
    {{- end }}
    {{- if regexMatch `seaweedfs:([0-3]\.[0-9]{2}|4\.([01][0-9]|2[01]))($|[_@])` $weed.image }}
      {{- fail "clusters.seaweedfs.image: SeaweedFS before 4.22 does not reload renewed certificates. Use 4.22 or later" }}
    {{- end }}
  {{- end }}
  {{- if and .Values.clusters.postgresql.patroni.earlyFailover (not .Values.clusters.postgresql.patroni.etcd) }}
    {{- fail "clusters.postgresql.patroni.earlyFailover needs clusters.postgresql.patroni.etcd. The chart's own database always has early failover" }}
  {{- end }}
  {{- if and (include "cairn.hasDatabase" .) .Values.clusters.postgresql.patroni.etcd }}
    {{- fail "clusters.postgresql.patroni.etcd needs clusters.postgresql.connection: the chart's own database runs under CloudNativePG, not Patroni" }}
  {{- end }}
  {{- include "cairn.checkFailover" . }}
  {{- with include "cairn.primaryWaitSeconds" . }}
    {{- if or (lt (int .) 10) (gt (int .) 600) }}{{ fail "clusters.postgresql.primaryWait must be between 10s and 10m" }}{{ end }}
  {{- end }}
{{- end }}

{{- include "cairn.checkLimitRanges" . }}

{{- $labelled := list "commonLabels" "podLabels" }}
{{- range list "gateway" "operator" "cosi" "clusters.seaweedfs" "clusters.cloudNativePG" "clusters.cloudNativePG.backup" }}
  {{- $labelled = append $labelled (print . ".podLabels") }}
{{- end }}
{{- range list "s3.service" "s3.proxyProtocol" "httpRoute" "ingress" "console.httpRoute" "console.ingress" }}
  {{- $labelled = append $labelled (print . ".labels") }}
{{- end }}
{{- range $labelled }}
  {{- $value := $.Values }}
  {{- range splitList "." . }}{{ $value = index $value . | default dict }}{{ end }}
  {{- include "cairn.checkLabels" (dict "key" . "labels" $value) }}
{{- end }}
{{- range keys (pick (.Values.commonAnnotations | default dict) "helm.sh/hook" "argocd.argoproj.io/hook") }}
  {{- fail (printf "commonAnnotations: %s would make every resource a hook, which each upgrade deletes. Remove it" .) }}
{{- end }}

{{- if and .Values.ingress.enabled (not .Values.ingress.hosts) }}
  {{- fail "ingress.hosts is empty: list the host names that S3 clients use" }}
{{- end }}

{{- if and (.Values.cosi).enabled .Values.operator.watchNamespaces }}
  {{- fail "cosi.enabled cannot be combined with operator.watchNamespaces, because COSI's sidecar needs the Secrets of every namespace" }}
{{- end }}

{{- with .Values.s3.websiteDomain }}
  {{- if has . ($.Values.s3.domains | default list) }}
    {{- fail (printf "s3.websiteDomain: %s is also in s3.domains. Websites need a domain of their own" .) }}
  {{- end }}
{{- end }}
{{- if and (dig "jwksURL" "" (.Values.workloadIdentity | default dict)) (not (include "cairn.issuer" .)) }}
  {{- fail "workloadIdentity.jwksURL needs workloadIdentity.issuer" }}
{{- end }}

{{- with .Values.vault }}
  {{- if .address }}
    {{- if eq (empty .kubernetesRole) (empty .tokenSecret) }}
      {{- fail "vault.address needs exactly one of vault.kubernetesRole and vault.tokenSecret" }}
    {{- end }}
    {{- if not (get $.Values $.Values.mode).masterKeySecret }}
      {{- fail (printf "vault.address needs %s.masterKeySecret with the wrapped master key (docs/how-to/vault.md)" $.Values.mode) }}
    {{- end }}
    {{- if and (hasPrefix "http://" .address) (not .allowWithoutTLS) }}
      {{- fail "vault.address: with http://, the master key would cross the network unencrypted. Use https://, or set vault.allowWithoutTLS" }}
    {{- end }}
  {{- else if or .kubernetesRole .tokenSecret .caSecret }}
    {{- fail "vault: a role or a Secret needs vault.address" }}
  {{- end }}
{{- end }}

{{- /* A change of mode would replace the store with an empty one under the same name. */ -}}
{{- $otherMode := "mode: this release already holds a store in the other mode. Install a second release and import the buckets (docs/how-to/migrate.md#change-the-helm-charts-mode)" }}
{{- if eq .Values.mode "directories" }}
  {{- range (lookup "apps/v1" "Deployment" .Release.Namespace "").items }}
    {{- $labels := dig "metadata" "labels" dict . }}
    {{- if and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (eq (get $labels "app.kubernetes.io/component") "gateway") }}
      {{- fail $otherMode }}
    {{- end }}
  {{- end }}
{{- else if lookup "apps/v1" "StatefulSet" .Release.Namespace (include "cairn.name" .) }}
  {{- fail $otherMode }}
{{- end }}
