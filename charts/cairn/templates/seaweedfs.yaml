{{- if eq .Values.mode "clusters" }}
{{- $root := . -}}
{{- with .Values.clusters.seaweedfs }}
{{- $weed := . }}
{{- range include "cairn.placedZones" $root | fromJsonArray }}
{{- if not .masters }}
{{- $zone := . }}
{{- $prefix := printf "%s-%s" (include "cairn.name" $root) .name }}
{{- if gt (len (printf "%s-volume" $prefix)) 52 }}{{ fail (printf "the StatefulSet name %s-volume is longer than 52 characters. Shorten the release name or the zone name" $prefix) }}{{ end }}
{{- $selector := printf "%s\ncairn/zone: %q" (include "cairn.selector" (dict "root" $root "component" "seaweedfs")) .name }}
{{- $zoneLabel := dict "cairn/zone" .name }}
{{- /* Each zone is an independent SeaweedFS cluster. */ -}}
{{- range $role := list "master" "volume" }}
{{- $name := printf "%s-%s" $prefix $role }}
{{- $replicas := ternary 1 (int $weed.volumeServers) (eq $role "master") }}
{{- $found := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name }}
{{- if and $found (lt $replicas (int (dig "spec" "replicas" 0 $found))) }}
{{- fail (printf "clusters.seaweedfs.volumeServers is lower than the replicas of %s. Removing volume servers would lose their data in all three zones" $name) }}
{{- end }}
{{- $domain := printf "%s.%s.svc" $name $root.Release.Namespace }}
{{- $master := include "cairn.masters" (dict "root" $root "zone" $zone) | fromJsonArray | first }}
{{- $pod := dict "root" $root "component" "seaweedfs" "zone" $zone "labels" (merge (dict "cairn/role" $role) $zoneLabel) }}
{{- $_ := set $pod "antiAffinity" (include "cairn.seaweedfsAntiAffinity" $pod | fromYaml) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "cairn.metadata" (dict "root" $root "component" "seaweedfs" "labels" $zoneLabel) | nindent 2 }}
spec:
  clusterIP: None
  # Pods must resolve each other before they are ready, and gateways must reach a zone that is only partly ready.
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
  {{- include "cairn.metadata" (dict "root" $root "component" "seaweedfs" "labels" $zoneLabel "keepInArgoCD" true) | nindent 2 }}
spec:
  replicas: {{ $replicas }}
  # A rolling update would restart all three zones at once. The administrator deletes the pods one zone at a time.
  updateStrategy: {type: OnDelete}
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
      cairn/role: {{ $role }}
  template:
    metadata: {{- include "cairn.podMetadata" $pod | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      {{- include "cairn.podSpec" $pod | nindent 6 }}
      containers:
        - name: {{ $role }}
          image: {{ include "cairn.imageReference" (dict "root" $root "image" $weed.image) }}
          {{- if eq $role "master" }}
          command: [weed]
          {{- else }}
          # The script appends -max, so that the volume slots leave room for vacuum.
          command: [sh, -c, {{ $root.Files.Get "files/volume-slots.sh" | quote }}, volume-slots, /data, "{{ int64 $weed.volumeSizeLimitMB }}", weed]
          {{- end }}
          args:
            - {{ $role }}
            - -ip=$(POD_NAME).{{ $domain }}
            - -ip.bind={{ $root.Values.gateway.listenAddress }}
            - -port={{ $port }}
            - -port.grpc={{ add $port 10000 }}
            {{- if eq $role "master" }}
            - -mdir=/data
            # Without -resumeState, SeaweedFS 4.18 reuses volume numbers. With it, a lone master waits for -electionTimeout.
            - -resumeState=true
            - -electionTimeout=1s
            - -defaultReplication={{ $zone.replication | default "000" }}
            - -volumeSizeLimitMB={{ int64 $weed.volumeSizeLimitMB }}
            - -telemetry=false
            {{- else }}
            - -dir=/data
            - -dataCenter={{ $zone.name }}
            - -master={{ $master }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: http, containerPort: {{ $port }}}
            - {name: grpc, containerPort: {{ add $port 10000 }}}
          # The disruption budget counts ready pods, so a pod is ready only while its zone can serve. There is no liveness
          # probe: a restart does not bring back a missing peer, and it would interrupt a server that is loading its volumes.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                {{- $self := printf "http://%s:%d" (ternary "[::1]" "127.0.0.1" (eq $root.Values.gateway.listenAddress "[::]")) $port }}
                {{- $get := "wget -q -Y off -T 3 -O -" }}
                {{- if eq $role "master" }}
                # The master is the leader, and all volume servers have registered with it.
                - >-
                  {{ $get }} '{{ $self }}/cluster/healthz' &&
                  [ "$({{ $get }} '{{ $self }}/dir/status' | grep -o '"Url":' | wc -l)" -ge {{ int $weed.volumeServers }} ]
                {{- else }}
                # /healthz alone returns 200 even while the master has no leader, so the master must also list this server.
                - >-
                  {{ $get }} '{{ $self }}/healthz' &&
                  {{ $get }} 'http://{{ $master }}/dir/status' | grep -qF "\"$POD_NAME.{{ $domain }}:{{ $port }}\""
                {{- end }}
            periodSeconds: 3
            timeoutSeconds: 7
            failureThreshold: 1
            # 15 s of successes: a gateway's circuit breaker retries an offline zone after at most 10 s.
            successThreshold: 6
          resources: {{- toYaml $weed.resources | nindent 12 }}
          securityContext: {{- include "cairn.containerSecurity" $pod | nindent 12 }}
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
  {{- include "cairn.metadata" (dict "root" . "component" "seaweedfs") | nindent 2 }}
spec:
  # One budget covers all zones, so evictions disrupt one zone at a time.
  maxUnavailable: 1
  # An eviction makes the zone's master unready, or its volume servers. With node-local volumes they stay unready until the node
  # returns, and would block its drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "cairn.selector" (dict "root" . "component" "seaweedfs") | nindent 6 }}
{{- end }}
{{- end }}

{{- /* Losing one node must not take out two zones. Takes `root`, `component`, and the pod's `zone` and `labels`. */}}
{{- define "cairn.seaweedfsAntiAffinity" -}}
{{- $all := include "cairn.selector" . | fromYaml }}
{{- $isRequired := eq (include "cairn.antiAffinity" .root) "required" }}
{{- $otherZones := list (dict "key" "cairn/zone" "operator" "NotIn" "values" (list .zone.name)) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $all "matchExpressions" $otherZones) }}
{{- if $isRequired }}
requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
{{- end }}
preferredDuringSchedulingIgnoredDuringExecution:
  {{- if not $isRequired }}
  - {weight: 100, podAffinityTerm: {{ toJson $term }}}
  {{- end }}
  - weight: 100
    podAffinityTerm:
      topologyKey: kubernetes.io/hostname
      labelSelector:
        matchLabels: {{ merge dict $all .labels | toJson }}
{{- end }}
