{{- if eq .Values.mode "clusters" }}
{{- $root := . -}}
{{- with .Values.clusters.seaweedfs }}
{{- $weed := . }}
{{- range $root.Values.clusters.zones }}
{{- if not .masters }}
{{- $zone := . }}
{{- $prefix := printf "%s-%s" (include "cairn.name" $root) .name }}
{{- if gt (len (printf "%s-volume" $prefix)) 52 }}{{ fail (printf "%s-volume is too long a name for a StatefulSet: give the release or the zone a shorter one" $prefix) }}{{ end }}
{{- $component := include "cairn.selector" (dict "root" $root "component" "seaweedfs") }}
{{- $selector := printf "%s\ncairn/zone: %q" (include "cairn.selector" (dict "root" $root "component" "seaweedfs")) .name }}
{{- $labels := printf "%s\ncairn/zone: %q" (include "cairn.labels" (dict "root" $root "component" "seaweedfs")) .name }}
{{- /* Each zone is a cluster of its own, that knows nothing of the others. */ -}}
{{- range $role := list "master" "volume" }}
{{- $name := printf "%s-%s" $prefix $role }}
{{- $replicas := ternary 1 (int $weed.volumeServers) (eq $role "master") }}
{{- $found := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name }}
{{- if and $found (lt $replicas (int (dig "spec" "replicas" 0 $found))) }}
{{- fail (printf "%s has more servers than clusters.seaweedfs.volumeServers says. What they hold would be gone in all three zones" $name) }}
{{- end }}
{{- $own := printf "-ip=$(POD_NAME).%s.%s.svc" $name $root.Release.Namespace }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  # They look for each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- $selector | nindent 4 }}
    cairn/role: {{ $role }}
  ports:
    {{- $port := ternary 9333 8080 (eq $role "master") }}
    - {name: http, port: {{ $port }}}
    - {name: grpc, port: {{ add $port 10000 }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ $replicas }}
  # All zones at one time would be none. Whoever upgrades deletes the pods of one zone after the other (docs/getting-started/kubernetes.md).
  updateStrategy: {type: OnDelete}
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
      cairn/role: {{ $role }}
  template:
    metadata:
      labels:
        {{- $selector | nindent 8 }}
        cairn/role: {{ $role }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {{- include "cairn.podSecurity" $root | nindent 8 }}
      {{- $nodes := $weed.nodeSelector }}
      {{- with $zone.topologyZone }}{{ $nodes = merge (dict "topology.kubernetes.io/zone" .) $nodes }}{{ end }}
      {{- with $nodes }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $weed.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $weed.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      affinity:
        podAntiAffinity:
          # What two zones hold must not be lost with one machine.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- $component | nindent 18 }}
                matchExpressions: [{key: cairn/zone, operator: NotIn, values: [{{ $zone.name | quote }}]}]
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- $selector | nindent 20 }}
                    cairn/role: {{ $role }}
      containers:
        - name: {{ $role }}
          image: {{ $weed.image }}
          command: [weed]
          args:
            - {{ $role }}
            - {{ $own }}
            - -ip.bind={{ $root.Values.gateway.listenAddress }}
            - -port={{ $port }}
            - -port.grpc={{ add $port 10000 }}
            {{- if eq $role "master" }}
            - -mdir=/data
            - -defaultReplication={{ $zone.replication | default "000" }}
            - -volumeSizeLimitMB={{ int64 $weed.volumeSizeLimitMB }}
            - -telemetry=false
            {{- else }}
            - -dir=/data
            # As many volumes as the disk has room for.
            - -max=0
            - -dataCenter={{ $zone.name }}
            - -master={{ include "cairn.masters" (dict "root" $root "zone" $zone) | fromJsonArray | join "," }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: http, containerPort: {{ $port }}}
            - {name: grpc, containerPort: {{ add $port 10000 }}}
          readinessProbe: {tcpSocket: {port: http}, periodSeconds: 5}
          resources: {{- toYaml $weed.resources | nindent 12 }}
          securityContext: {{- include "cairn.containerSecurity" $root | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: temporary, mountPath: /tmp}
      volumes:
        - {name: temporary, emptyDir: {}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $weed.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ ternary "1Gi" $weed.size (eq $role "master") }}}}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "cairn.hasSeaweedfs" . }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "cairn.name" . }}-seaweedfs
  labels: {{- include "cairn.labels" (dict "root" . "component" "seaweedfs") | nindent 4 }}
spec:
  # One pod of one zone.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "cairn.selector" (dict "root" . "component" "seaweedfs") | nindent 6 }}
{{- end }}
{{- end }}
