{{- /* The pod of a gateway: `root`, and `zone` where it is one of several. */ -}}
{{- define "cairn.gatewayPod" -}}
{{- $root := .root -}}
{{- with .root.Values -}}
metadata:
  labels:
    {{- include "cairn.labels" (dict "root" $root "component" "gateway") | nindent 4 }}
    {{- if $.zone }}
    cairn/zone: {{ $.zone.name | quote }}
    {{- end }}
  annotations:
    checksum/configuration: {{ include (print $root.Template.BasePath "/configmap.yaml") $root | sha256sum }}
    {{- with .gateway.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # It needs nothing of Kubernetes.
  automountServiceAccountToken: false
  enableServiceLinks: false
  # What runs may end; then the longest drain of docs/reference/limits.md, and a little.
  terminationGracePeriodSeconds: 60
  {{- with .image.pullSecrets }}
  imagePullSecrets: {{ toYaml . | nindent 4 }}
  {{- end }}
  {{- with .gateway.priorityClassName }}
  priorityClassName: {{ . }}
  {{- end }}
  securityContext: {{- include "cairn.podSecurity" $root | nindent 4 }}
  {{- $selector := .gateway.nodeSelector }}
  {{- if $.zone }}{{ with $.zone.topologyZone }}
  {{- $selector = merge (dict "topology.kubernetes.io/zone" .) $selector }}
  {{- end }}{{ end }}
  {{- with $selector }}
  nodeSelector: {{ toYaml . | nindent 4 }}
  {{- end }}
  {{- with .gateway.tolerations }}
  tolerations: {{ toYaml . | nindent 4 }}
  {{- end }}
  {{- if $.zone }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "cairn.selector" (dict "root" $root "component" "gateway") | nindent 10 }}
          cairn/zone: {{ $.zone.name | quote }}
  {{- end }}
  containers:
    - name: cairn
      image: {{ include "cairn.image" $root }}
      imagePullPolicy: {{ .image.pullPolicy }}
      args: [serve, --config, /etc/cairn/cairn.toml]
      env:
        {{- if $.zone }}
        - {name: CAIRN_OWN_ZONE, value: {{ $.zone.name | quote }}}
        {{- end }}
        - name: CAIRN_ROOT_ACCESS_KEY_ID
          valueFrom: {secretKeyRef: {name: {{ include "cairn.rootSecret" $root }}, key: accessKeyID}}
        - name: CAIRN_ROOT_SECRET_ACCESS_KEY
          valueFrom: {secretKeyRef: {name: {{ include "cairn.rootSecret" $root }}, key: secretAccessKey}}
        {{- range $name, $value := .gateway.environment }}
        {{- /* Numbers of a file of values are floating ones, and a large one would be written with an exponent. */}}
        {{- if kindIs "float64" $value }}{{ if eq $value (floor $value) }}{{ $value = int64 $value }}{{ end }}{{ end }}
        - {name: {{ $name }}, value: {{ $value | toString | quote }}}
        {{- end }}
      ports:
        - {name: s3, containerPort: 9000}
        - {name: health, containerPort: 9001}
        - {name: admin, containerPort: 9443}
        {{- if .metrics.enabled }}
        - {name: metrics, containerPort: 9100}
        {{- end }}
      # A store that was away for long catches up before it serves.
      startupProbe: {httpGet: {path: /healthz, port: health}, periodSeconds: 2, failureThreshold: 300}
      livenessProbe: {httpGet: {path: /healthz, port: health}, periodSeconds: 10, failureThreshold: 6}
      readinessProbe: {httpGet: {path: /readyz, port: health}, periodSeconds: 2, failureThreshold: 2, timeoutSeconds: 2}
      lifecycle:
        # Until balancers know that it goes.
        preStop: {sleep: {seconds: 5}}
      resources: {{- toYaml .gateway.resources | nindent 8 }}
      securityContext: {{- include "cairn.containerSecurity" $root | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/cairn/cairn.toml, subPath: cairn.toml, readOnly: true}
        - {name: data, mountPath: /var/lib/cairn}
        - {name: admin-token, mountPath: /etc/cairn/admin-token, readOnly: true}
        - {name: admin-tls, mountPath: /etc/cairn/admin-tls, readOnly: true}
        {{- if .s3.tlsSecret }}
        - {name: s3-tls, mountPath: /etc/cairn/s3-tls, readOnly: true}
        {{- end }}
        {{- if eq .mode "directories" }}
        {{- range .directories.zones }}
        - {name: zone-{{ .name }}, mountPath: /zones/{{ .name }}}
        {{- end }}
        {{- else }}
        - {name: master-key, mountPath: /etc/cairn/master-key, readOnly: true}
        {{- if or .clusters.postgresql.passwordSecret (include "cairn.hasDatabase" $root) }}
        - {name: postgresql, mountPath: /etc/cairn/postgresql, readOnly: true}
        {{- end }}
        {{- if or .clusters.postgresql.authoritySecret (include "cairn.hasDatabase" $root) }}
        - {name: postgresql-ca, mountPath: /etc/cairn/postgresql-ca, readOnly: true}
        {{- end }}
        {{- end }}
  volumes:
    - {name: configuration, configMap: {name: {{ include "cairn.name" $root }}}}
    # The administration socket, and nothing that has to be kept.
    - {name: data, emptyDir: {}}
    - {name: admin-token, secret: {secretName: {{ include "cairn.tokenSecret" $root }}, defaultMode: 0400}}
    - {name: admin-tls, secret: {secretName: {{ include "cairn.adminTlsSecret" $root }}, defaultMode: 0400}}
    {{- if .s3.tlsSecret }}
    - {name: s3-tls, secret: {secretName: {{ .s3.tlsSecret }}, defaultMode: 0400}}
    {{- end }}
    {{- if eq .mode "clusters" }}
    - {name: master-key, secret: {secretName: {{ required "clusters.masterKeySecret: make the master key once, and keep it (docs/getting-started/kubernetes.md)" .clusters.masterKeySecret }}, defaultMode: 0400}}
    {{- if include "cairn.hasDatabase" $root }}
    - {name: postgresql, secret: {secretName: {{ include "cairn.name" $root }}-catalog-app, defaultMode: 0400}}
    - {name: postgresql-ca, secret: {secretName: {{ include "cairn.name" $root }}-catalog-ca, defaultMode: 0400, items: [{key: ca.crt, path: ca.crt}]}}
    {{- else }}
    {{- with .clusters.postgresql.passwordSecret }}
    - {name: postgresql, secret: {secretName: {{ . }}, defaultMode: 0400}}
    {{- end }}
    {{- with .clusters.postgresql.authoritySecret }}
    - {name: postgresql-ca, secret: {secretName: {{ . }}, defaultMode: 0400}}
    {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
