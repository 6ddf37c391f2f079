{{- $name := include "cairn.name" . -}}
{{- $labels := include "cairn.labels" (dict "root" . "component" "gateway") -}}
{{- $selector := include "cairn.selector" (dict "root" . "component" "gateway") -}}
{{- /* The other mode is another store, and it would be an empty one under this one's name. */ -}}
{{- $words := "this release has a store in the other mode. Another one takes another release; docs/how-to/migrate.md says how what is in it gets there" -}}
{{- if eq .Values.mode "directories" -}}
{{- range (lookup "apps/v1" "Deployment" .Release.Namespace "").items -}}
{{- if and (eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name) (eq (dig "metadata" "labels" "app.kubernetes.io/component" "" .) "gateway") }}{{ fail $words }}{{ end -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  # The three volumes are one store: one gateway has them.
  replicas: 1
  serviceName: {{ $name }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template: {{- include "cairn.gatewayPod" (dict "root" .) | nindent 4 }}
  # Nothing removes them but you.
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
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}{{ fail $words }}{{ end }}
{{- range .Values.clusters.zones }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-{{ .name }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ $.Values.gateway.replicas }}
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
  # A store that is full is not ready for writes. What is in it can be read and deleted, and there is no other pod to ask.
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: s3, port: {{ ternary 443 80 (ne .Values.s3.tlsSecret "") }}, targetPort: s3}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  labels: {{- $labels | nindent 4 }}
spec:
  {{- if eq .Values.mode "directories" }}
  publishNotReadyAddresses: true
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
