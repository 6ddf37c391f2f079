{{- if and .Values.metrics.enabled .Values.metrics.serviceMonitor.enabled }}
{{- with .Values.metrics.serviceMonitor -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "cairn.name" $ }}
  {{- include "cairn.metadata" (dict "root" $ "component" "metrics" "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ quote $.Release.Name }}
      cairn/metrics: "yes"
  endpoints:
    - {port: metrics, interval: {{ .interval }}}
    - port: metrics
      path: /metrics/buckets
      interval: {{ .interval }}
      relabelings:
        # The operator has no such path.
        - {action: keep, sourceLabels: [__meta_kubernetes_service_name], regex: {{ include "cairn.name" $ }}-metrics}
        - {action: replace, targetLabel: endpoint, replacement: buckets}
{{- end }}
{{- end }}
{{- if and .Values.metrics.enabled (.Values.metrics.prometheusRule).enabled }}
{{- /* The Prometheus operator names a job after its Service. */}}
{{- $gateways := printf "job=\"%s-metrics\", namespace=%q" (include "cairn.name" .) .Release.Namespace }}
{{- $operator := printf "job=\"%s-operator-metrics\", namespace=%q" (include "cairn.name" .) .Release.Namespace }}
{{- $cosi := printf "job=\"%s-cosi-metrics\", namespace=%q" (include "cairn.name" .) .Release.Namespace }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "cairn.name" . }}
  {{- include "cairn.metadata" (dict "root" . "component" "metrics" "labels" .Values.metrics.prometheusRule.labels) | nindent 2 }}
spec: {{- .Files.Get "files/alerts.yaml" | replace "job=\"cairn\"" $gateways | replace "job=\"cairn-operator\"" $operator | replace "job=\"cairn-cosi\"" $cosi | trim | nindent 2 }}
  {{- if (include "cairn.backupVariables" . | fromYaml).CAIRN_BACKUP_DESTINATION }}
    # Only the chart knows that this store should have a backup.
    - name: cairn-backup
      rules:
        - alert: CairnBackupMissing
          # The time is absent while the first run is in progress, and that run may never end.
          expr: >-
            max by (namespace, job) (cairn_backup_failed{ {{- $gateways -}} })
            unless max by (namespace, job) (cairn_backup_last_success_timestamp_seconds{ {{- $gateways -}} }) > 0
          for: 1h
          labels: {severity: warning}
          annotations: {summary: "The backup is turned on, but none has been completed."}
  {{- end }}
{{- end }}
{{- if and .Values.metrics.enabled (.Values.metrics.dashboard).enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-dashboard
  {{- include "cairn.metadata" (dict "root" . "component" "metrics" "labels" (.Values.metrics.dashboard.labels | default (dict "grafana_dashboard" "1"))) | nindent 2 }}
data:
  cairn.json: | {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
