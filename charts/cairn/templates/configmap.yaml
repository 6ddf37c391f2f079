{{- $metadata := include "cairn.metadata" (dict "root" . "component" "gateway") -}}
{{- $text := include "cairn.configuration" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.configurationName" . }}
  {{- $metadata | nindent 2 }}
data:
  cairn.toml: |
    {{- $text }}
{{- if eq .Values.mode "clusters" }}
---
# Gateways of 0.7.0 mount this one, and must be able to restart while an upgrade waits. It lacks what they cannot use.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}
  {{- $metadata | nindent 2 }}
data:
  cairn.toml: |
    {{- regexReplaceAll `\n +(failover|grpc_\w+|https_\w+|plain_text_file) = .*` $text "" }}
{{- end }}

{{- define "cairn.configurationName" -}}
{{ include "cairn.name" . }}{{ if eq .Values.mode "clusters" }}-gateway{{ end }}
{{- end }}

{{- define "cairn.configuration" }}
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
    {{- if .caSecret }}
    ca = "/etc/cairn/postgresql-ca/ca.crt"
    {{- end }}
    {{- if eq (.failover | default "") "external" }}
    failover = "external"
    {{- end }}
    {{- if .watchdog }}
    watchdog = true
    {{- end }}
    {{- else }}
    connection = {{ printf "host=%s port=5432 user=cairn dbname=cairn" (include "cairn.databaseHost" $) | toJson }}
    password_file = "/etc/cairn/postgresql/password"
    ca = "/etc/cairn/postgresql-ca/ca.crt"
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
    {{- if not .masters }}
    {{- $directory := print "/etc/cairn/zones/" .name }}
    {{- range list "grpc" "https" }}
    {{ . }}_ca = "{{ $directory }}/ca.crt"
    {{ . }}_cert = "{{ $directory }}/gateway.pem"
    {{ . }}_key = "{{ $directory }}/gateway.pem"
    {{- end }}
    plain_text_file = "{{ $directory }}/plain-text"
    {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
