{{- if and .Values.metrics.enabled .Values.metrics.serviceMonitor.enabled }}
{{- with .Values.metrics.serviceMonitor -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "cairn.name" $ }}
  labels:
    {{- include "cairn.labels" (dict "root" $ "component" "metrics") | nindent 4 }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ $.Release.Name }}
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
  labels:
    {{- include "cairn.labels" (dict "root" . "component" "metrics") | nindent 4 }}
    {{- with .Values.metrics.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "files/alerts.yaml" | replace "job=\"cairn\"" $gateways | replace "job=\"cairn-operator\"" $operator | replace "job=\"cairn-cosi\"" $cosi | trim | nindent 2 }}
{{- end }}
{{- if and .Values.metrics.enabled (.Values.metrics.dashboard).enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-dashboard
  labels:
    {{- include "cairn.labels" (dict "root" . "component" "metrics") | nindent 4 }}
    {{- range $name, $value := .Values.metrics.dashboard.labels | default (dict "grafana_dashboard" "1") }}
    {{ $name | quote }}: {{ $value | quote }}
    {{- end }}
data:
  cairn.json: | {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
