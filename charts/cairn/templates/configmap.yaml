{{- $name := include "cairn.name" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "cairn.metadata" (dict "root" . "component" "gateway") | nindent 2 }}
data:
  cairn.toml: |
    data = "/var/lib/cairn/data"
    {{- if eq .Values.mode "clusters" }}
    master_key_file = "/etc/cairn/master-key/master-key"
    {{- end }}

    [s3]
    listen = {{ printf "%s:9000" .Values.gateway.listenAddress | toJson }}
    region = {{ .Values.s3.region | toJson }}
    {{- with .Values.s3.domains }}
    domains = {{ toJson . }}
    {{- end }}
    {{- with .Values.s3.trustedProxies }}
    trusted_proxies = {{ toJson . }}
    {{- end }}
    {{- with (.Values.s3.proxyProtocol).from }}
    proxy_protocol_listen = {{ printf "%s:9003" $.Values.gateway.listenAddress | toJson }}
    proxy_protocol_from = {{ toJson . }}
    {{- end }}
    {{- if .Values.s3.tlsSecret }}
    tls_cert = "/etc/cairn/s3-tls/tls.crt"
    tls_key = "/etc/cairn/s3-tls/tls.key"
    {{- end }}

    [health]
    listen = {{ printf "%s:9001" .Values.gateway.listenAddress | toJson }}

    [admin_api]
    listen = {{ printf "%s:9443" .Values.gateway.listenAddress | toJson }}
    tls_cert = "/etc/cairn/admin-tls/tls.crt"
    tls_key = "/etc/cairn/admin-tls/tls.key"
    token_file = "/etc/cairn/admin-token/tokens"
    {{- if .Values.metrics.enabled }}

    [metrics]
    listen = {{ printf "%s:9100" .Values.gateway.listenAddress | toJson }}
    {{- end }}

    [log]
    format = "json"
    {{- if eq .Values.mode "directories" }}
    {{- range .Values.directories.zones }}

    [[zones]]
    name = {{ toJson .name }}
    directory = {{ printf "/zones/%s/%s" .name (include "cairn.storeDirectory" $) | toJson }}
    {{- end }}
    {{- else }}
    {{- with .Values.clusters.postgresql }}

    [postgresql]
    {{- if .connection }}
    connection = {{ toJson .connection }}
    {{- if .passwordSecret }}
    password_file = "/etc/cairn/postgresql/password"
    {{- end }}
    {{- if include "cairn.caSecret" . }}
    ca = "/etc/cairn/postgresql-ca/ca.crt"
    {{- end }}
    {{- if .watchdog }}
    watchdog = true
    {{- end }}
    {{- else }}
    connection = {{ printf "host=%s port=5432 user=cairn dbname=cairn" (include "cairn.databaseHost" $) | toJson }}
    password_file = "/etc/cairn/postgresql/password"
    ca = "/etc/cairn/postgresql-ca/ca.crt"
    # For gateways without the witness: a primary stops when it is isolated, and when its instance manager exits.
    watchdog = true
    {{- end }}
    {{- with .patroni }}
    {{- if .etcd }}

    [patroni]
    etcd = {{ toJson .etcd }}
    {{- if .scope }}
    scope = {{ toJson .scope }}
    {{- end }}
    {{- if .namespace }}
    namespace = {{ toJson .namespace }}
    {{- end }}
    {{- if .earlyFailover }}
    early_failover = true
    {{- end }}
    {{- end }}
    {{- end }}
    {{- end }}
    {{- range .Values.clusters.zones }}

    [[zones]]
    name = {{ toJson .name }}
    masters = {{ include "cairn.masters" (dict "root" $ "zone" .) }}
    {{- if .replication }}
    replication = {{ toJson .replication }}
    {{- end }}
    {{- end }}
    {{- end }}
