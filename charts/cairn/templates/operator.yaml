{{- if .Values.operator.enabled }}
{{- $name := printf "%s-operator" (include "cairn.name" .) -}}
{{- $component := dict "root" . "component" "operator" "usesApi" true -}}
{{- $metadata := include "cairn.metadata" $component -}}
{{- $selector := include "cairn.selector" $component -}}
{{- $spread := list -}}
{{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" -}}
  {{- $constraint := dict "maxSkew" 1 "topologyKey" . "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" (dict "matchLabels" (fromYaml $selector)) -}}
  {{- /* Old pods do not count during an upgrade, or all new ones could start in one zone. */ -}}
  {{- $_ := set $constraint "matchLabelKeys" (list "pod-template-hash") -}}
  {{- /* No failover completes without an operator, so its replicas must be as far apart as the catalog's instances. */ -}}
  {{- if and (include "cairn.hasDatabase" $) (eq . (include "cairn.failureDomain" $)) -}}
    {{- $constraint = merge (dict "whenUnsatisfiable" "DoNotSchedule" "nodeTaintsPolicy" "Honor") $constraint -}}
  {{- end -}}
  {{- $spread = append $spread $constraint -}}
{{- end -}}
{{- $_ := set $component "spread" $spread -}}
{{- with .Values -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
spec:
  # The replica that holds the Lease reconciles. The others stand by.
  replicas: {{ .operator.replicas }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata: {{- include "cairn.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "cairn.provisionerPod" $component | nindent 6 }}
      containers:
        - name: operator
          image: {{ include "cairn.image" $ }}
          imagePullPolicy: {{ .image.pullPolicy }}
          args:
            - operator
            {{- include "cairn.provisionerArgs" $ | nindent 12 }}
            - --lease={{ $name }}
            - --credentials-overlap={{ int64 .operator.credentialsOverlapSeconds }}s
            {{- if include "cairn.hasSeaweedfs" $ }}
            - {{ print "--chart-seaweedfs=" (include "cairn.chartSeaweedfs" $) | toJson }}
            {{- end }}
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
            {{- if include "cairn.hasDatabase" $ }}
            - {name: CAIRN_EARLY_FAILOVER_CLUSTER, value: {{ include "cairn.databaseName" $ | quote }}}
            {{- end }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          {{- include "cairn.provisionerPorts" $ | nindent 10 }}
          resources: {{- toYaml .operator.resources | nindent 12 }}
          securityContext: {{- include "cairn.containerSecurity" $component | nindent 12 }}
          volumeMounts: {{- include "cairn.provisionerMounts" $ | nindent 12 }}
      volumes: {{- include "cairn.provisionerVolumes" $ | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- include "cairn.provisionerMetrics" $component }}
{{- end }}
{{- end }}
