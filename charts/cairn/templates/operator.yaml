{{- if .Values.operator.enabled }}
{{- $name := printf "%s-operator" (include "cairn.name" .) -}}
{{- $labels := include "cairn.labels" (dict "root" . "component" "operator") -}}
{{- $selector := include "cairn.selector" (dict "root" . "component" "operator") -}}
{{- $caSecret := include "cairn.caSecret" .Values.s3 -}}
{{- with .Values -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  # The replica that holds the Lease reconciles. The others stand by.
  replicas: {{ .operator.replicas }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      {{- with .image.pullSecrets }}
      imagePullSecrets: {{ toYaml . | nindent 8 }}
      {{- end }}
      securityContext: {{- include "cairn.podSecurity" $ | nindent 8 }}
      {{- with .operator.nodeSelector }}
      nodeSelector: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with .operator.tolerations }}
      tolerations: {{ toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
          # Old pods do not count during an upgrade, or all new ones could start in one zone.
          matchLabelKeys: [pod-template-hash]
        {{- end }}
      containers:
        - name: operator
          image: {{ include "cairn.image" $ }}
          imagePullPolicy: {{ .image.pullPolicy }}
          args:
            - operator
            - --admin-endpoint=https://{{ include "cairn.name" $ }}-admin.{{ $.Release.Namespace }}.svc:9443
            - --token-file=/etc/cairn/admin-token/tokens
            - --ca-cert=/etc/cairn/admin-ca/ca.crt
            - --s3-endpoint={{ include "cairn.s3Endpoint" $ }}
            {{- if $caSecret }}
            - --s3-ca-cert=/etc/cairn/s3-ca/ca.crt
            {{- end }}
            - --region={{ .s3.region }}
            - --listen={{ .gateway.listenAddress }}:9001
            - --lease={{ $name }}
            - --api-group={{ .operator.apiGroup }}
            - --credentials-overlap-s={{ int64 .operator.credentialsOverlapSeconds }}
            {{- with .operator.clusterName }}
            - --cluster-name={{ . }}
            {{- end }}
            {{- with .operator.storagePool }}
            - --storage-pool={{ . }}
            {{- end }}
            {{- with .operator.watchNamespaces }}
            - --watch-namespaces={{ join "," . }}
            {{- end }}
          env:
            - {name: CAIRN_LOG_FORMAT, value: json}
            {{- with include "cairn.issuer" $ }}
            - {name: CAIRN_SERVICE_ACCOUNT_ISSUER, value: {{ quote . }}}
            {{- end }}
            {{- if include "cairn.hasEarlyFailover" $ }}
            - {name: CAIRN_EARLY_FAILOVER_CLUSTER, value: {{ include "cairn.databaseName" $ | quote }}}
            {{- end }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: metrics, containerPort: 9001}
          livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 10}
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 5}
          resources: {{- toYaml .operator.resources | nindent 12 }}
          securityContext: {{- include "cairn.containerSecurity" $ | nindent 12 }}
          volumeMounts:
            - {name: admin-token, mountPath: /etc/cairn/admin-token, readOnly: true}
            - {name: admin-ca, mountPath: /etc/cairn/admin-ca, readOnly: true}
            {{- if $caSecret }}
            - {name: s3-ca, mountPath: /etc/cairn/s3-ca, readOnly: true}
            {{- end }}
      volumes:
        - {name: admin-token, secret: {secretName: {{ include "cairn.tokenSecret" $ }}, defaultMode: 0400}}
        - {name: admin-ca, secret: {secretName: {{ include "cairn.adminTlsSecret" $ }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- with $caSecret }}
        - {name: s3-ca, secret: {secretName: {{ . }}, items: [{key: ca.crt, path: ca.crt}]}}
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
{{- if .metrics.enabled }}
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
{{- end }}
{{- end }}
