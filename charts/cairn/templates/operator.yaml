{{- if .Values.operator.enabled }}
{{- $name := printf "%s-operator" (include "cairn.name" .) -}}
{{- $component := dict "root" . "component" "operator" "settings" .Values.operator -}}
{{- $labels := include "cairn.labels" $component -}}
{{- $selector := include "cairn.selector" $component -}}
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
      {{- include "cairn.provisionerPod" $component | nindent 6 }}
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
            {{- include "cairn.provisionerArgs" $ | nindent 12 }}
            - --lease={{ $name }}
            - --credentials-overlap-s={{ int64 .operator.credentialsOverlapSeconds }}
            {{- if (.cosi).enabled }}
            - --reserve-cosi-names=true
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
          {{- include "cairn.provisionerPorts" $ | nindent 10 }}
          resources: {{- toYaml .operator.resources | nindent 12 }}
          securityContext: {{- include "cairn.containerSecurity" $ | nindent 12 }}
          volumeMounts: {{- include "cairn.provisionerMounts" $ | nindent 12 }}
      volumes: {{- include "cairn.provisionerVolumes" $ | nindent 8 }}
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
{{- include "cairn.provisionerMetrics" $component }}
{{- end }}
{{- end }}
