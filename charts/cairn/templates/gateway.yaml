{{- $name := include "cairn.name" . -}}
{{- $metadata := include "cairn.metadata" (dict "root" . "component" "gateway") -}}
{{- $selector := include "cairn.selector" (dict "root" . "component" "gateway") -}}
{{- if eq .Values.mode "directories" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "cairn.metadata" (dict "root" . "component" "gateway" "keepInArgoCD" true) | nindent 2 }}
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
{{- range include "cairn.placedZones" . | fromJsonArray }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-{{ .name }}
  {{- $metadata | nindent 2 }}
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
  {{- include "cairn.metadata" (dict "root" . "component" "gateway" "annotations" (dict "cairn/rules" (include "cairn.rules" .))) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- end }}
---
{{ include "cairn.s3Service" (dict "root" . "name" $name "targetPort" "s3" "key" "s3.service" "settings" .Values.s3.service) }}
{{- if (.Values.s3.proxyProtocol).from }}
{{- $settings := set (deepCopy .Values.s3.proxyProtocol) "type" (.Values.s3.proxyProtocol.serviceType | default "ClusterIP") }}
{{- /* Otherwise connections come from a node's address, which anything that reaches the node can use. */}}
{{- if ne $settings.type "ClusterIP" }}{{ $settings = merge $settings (dict "externalTrafficPolicy" "Local") }}{{ end }}
---
# A provider sends the PROXY protocol to every port of a Service, so this port has its own.
{{ include "cairn.s3Service" (dict "root" . "name" (print $name "-proxy") "targetPort" "proxy-protocol" "key" "s3.proxyProtocol" "settings" $settings) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  # It owns the generated Secrets of the admin API.
  {{- include "cairn.metadata" (dict "root" . "component" "gateway" "isOwner" true) | nindent 2 }}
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
  {{- include "cairn.metadata" (dict "root" . "component" "gateway" "labels" (dict "cairn/metrics" "yes")) | nindent 2 }}
spec:
  clusterIP: None
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: metrics, port: 9100, targetPort: metrics}
{{- end }}
