{{- $name := include "cairn.name" . -}}
{{- $labels := include "cairn.labels" (dict "root" . "component" "gateway") -}}
{{- $selector := include "cairn.selector" (dict "root" . "component" "gateway") -}}
{{- if eq .Values.mode "directories" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  # Only one gateway can open the three volumes.
  replicas: {{ min 1 .Values.gateway.replicas }}
  serviceName: {{ $name }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template: {{- include "cairn.gatewayPod" (dict "root" .) | nindent 4 }}
  # Only an administrator deletes the volumes.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    {{- range .Values.directories.zones }}
    - metadata:
        name: zone-{{ .name }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .size }}}}
    {{- end }}
{{- else }}
{{- range .Values.clusters.zones }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-{{ .name }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ $.Values.gateway.replicas }}
  # An upgrade rolls all three zones at once, so each starts a new gateway before it stops an old one.
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
      cairn/zone: {{ .name | quote }}
  template: {{- include "cairn.gatewayPod" (dict "root" $ "zone" .) | nindent 4 }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
  {{- with .Values.s3.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.s3.service.type }}
  {{- if eq .Values.mode "directories" }}
  # A full store is not ready, but its only pod must still serve reads and deletes.
  publishNotReadyAddresses: true
  {{- else if dig "preferSameZone" true .Values.s3.service }}
  {{- include "cairn.preferSameZone" . | nindent 2 }}
  {{- end }}
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: s3, port: {{ ternary 443 80 (ne .Values.s3.tlsSecret "") }}, targetPort: s3}
{{- if (.Values.s3.proxyProtocol).from }}
{{- $type := .Values.s3.proxyProtocol.serviceType | default "ClusterIP" }}
---
# A provider sends the PROXY protocol to every port of a Service, so this port has its own.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-proxy
  labels: {{- $labels | nindent 4 }}
  {{- with .Values.s3.proxyProtocol.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- if ne $type "ClusterIP" }}
  # Otherwise connections come from a node's address, which anything that reaches the node can use.
  externalTrafficPolicy: Local
  {{- end }}
  {{- if eq .Values.mode "directories" }}
  publishNotReadyAddresses: true
  {{- else if dig "preferSameZone" true .Values.s3.service }}
  {{- include "cairn.preferSameZone" . | nindent 2 }}
  {{- end }}
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: s3, port: {{ ternary 443 80 (ne .Values.s3.tlsSecret "") }}, targetPort: proxy-protocol}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  labels: {{- $labels | nindent 4 }}
spec:
  {{- if eq .Values.mode "directories" }}
  publishNotReadyAddresses: true
  {{- else }}
  {{- include "cairn.preferSameZone" . | nindent 2 }}
  {{- end }}
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: admin, port: 9443, targetPort: admin}
{{- if .Values.metrics.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  labels:
    {{- $labels | nindent 4 }}
    cairn/metrics: "yes"
spec:
  clusterIP: None
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: metrics, port: 9100, targetPort: metrics}
{{- end }}
