{{- /* How the operator and the COSI driver reach the store. Both must give a namespace the same tenant. */ -}}
{{- define "cairn.provisionerArgs" -}}
- --admin-endpoint=https://{{ include "cairn.name" . }}-admin.{{ .Release.Namespace }}.svc:9443
- --token-file=/etc/cairn/admin-token/tokens
- --ca-cert=/etc/cairn/admin-ca/ca.crt
- --s3-endpoint={{ include "cairn.s3Endpoint" . }}
{{- if .Values.s3.caSecret }}
- --s3-ca-cert=/etc/cairn/s3-ca/ca.crt
{{- end }}
- --region={{ .Values.s3.region }}
- --listen={{ .Values.gateway.listenAddress }}:9001
- --api-group={{ .Values.operator.apiGroup }}
{{- with .Values.operator.clusterName }}
- --cluster-name={{ . }}
{{- end }}
{{- end }}

{{- define "cairn.provisionerPorts" -}}
ports:
  - {name: metrics, containerPort: 9001}
livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 10, timeoutSeconds: 10}
readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 5, timeoutSeconds: 5}
{{- end }}

{{- define "cairn.provisionerMounts" -}}
- {name: admin-token, mountPath: /etc/cairn/admin-token, readOnly: true}
- {name: admin-ca, mountPath: /etc/cairn/admin-ca, readOnly: true}
{{- if .Values.s3.caSecret }}
- {name: s3-ca, mountPath: /etc/cairn/s3-ca, readOnly: true}
{{- end }}
{{- end }}

{{- define "cairn.provisionerVolumes" -}}
- {name: admin-token, secret: {secretName: {{ include "cairn.tokenSecret" . }}, defaultMode: 0400}}
- {name: admin-ca, secret: {secretName: {{ include "cairn.adminTlsSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}}
{{- with .Values.s3.caSecret }}
- {name: s3-ca, secret: {secretName: {{ . }}, items: [{key: ca.crt, path: ca.crt}]}}
{{- end }}
{{- end }}

{{- /* The fields of a pod's spec that both share. Takes the arguments of cairn.podSpec. */ -}}
{{- define "cairn.provisionerPod" -}}
serviceAccountName: {{ include "cairn.name" .root }}-{{ .component }}
enableServiceLinks: false
{{ include "cairn.podSpec" . }}
{{- end }}

{{- /* The Service through which Prometheus finds the pods of a `component`. */ -}}
{{- define "cairn.provisionerMetrics" -}}
{{- if .root.Values.metrics.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "cairn.name" .root }}-{{ .component }}-metrics
  {{- include "cairn.metadata" (dict "root" .root "component" .component "labels" (dict "cairn/metrics" "yes")) | nindent 2 }}
spec:
  clusterIP: None
  selector: {{- include "cairn.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 9100, targetPort: metrics}
{{- end }}
{{- end }}

{{- /* The cosi section of the values as YAML, with the defaults that an upgrade with --reuse-values lacks. */ -}}
{{- define "cairn.cosi" -}}
{{- $defaults := dict "replicas" 1 "driverName" "cairn.objectstorage.k8s.io" "className" "cairn" "sidecarImage" "registry.k8s.io/sig-storage/objectstorage-sidecar:v0.2.2" -}}
{{- range $name, $value := .Values.cosi }}{{ $_ := set $defaults $name $value }}{{ end -}}
{{ toYaml $defaults }}
{{- end }}
