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
    # With a name such as http, a service mesh would expect plain text.
    - {name: tcp-http, port: {{ $port }}}
    - {name: tcp-grpc, port: {{ add $port 10000 }}}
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
          {{- $command := list "sh" "-c" ($root.Files.Get "files/start-seaweedfs.sh") "start-seaweedfs" "/etc/cairn/tls" "/tmp" }}
          {{- if eq $role "volume" }}
          {{- /* This script appends -max, so that the volume slots leave room for vacuum. */}}
          {{- $command = concat $command (list "sh" "-c" ($root.Files.Get "files/volume-slots.sh") "volume-slots" "/data" (int64 $weed.volumeSizeLimitMB | toString)) }}
          {{- end }}
          command: {{ append $command "weed" | toJson }}
          args:
            - -config_dir=/tmp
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
            - {name: WEED_TLS_CERT_REFRESH_INTERVAL, value: 10s}
          ports:
            - {name: http, containerPort: {{ $port }}}
            - {name: grpc, containerPort: {{ add $port 10000 }}}
          # Only a new CA restarts a server. A restart does not bring back a missing peer, and it would interrupt a server that is
          # loading its volumes.
          livenessProbe:
            exec: {command: [cmp, /etc/cairn/tls/ca.crt, /tmp/ca.crt]}
            periodSeconds: 10
            timeoutSeconds: 60
            failureThreshold: 3
          # The disruption budget counts ready pods, so a pod is ready only while its zone can serve.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                {{- $self := printf "https://localhost:%d" $port }}
                {{- /* One curl sends both requests, because its start costs more than they do. It skips the second if the first fails. */}}
                {{- $get := "curl -fsS --fail-early --noproxy '*' -m 3 --cacert /etc/cairn/tls/ca.crt --cert /etc/cairn/tls/server.pem" }}
                {{- /* A gateway of chart 0.7.0 cannot use this zone, so it needs both of the others. */}}
                {{- $reachable := "{ grep -qx false /etc/cairn/tls/plain-gateways || { echo waiting until no gateway of chart 0.7.0 is left; false; }; }" }}
                {{- if eq $role "master" }}
                # The master is the leader, and all volume servers have registered with it.
                - >-
                  {{ $reachable }} &&
                  [ "$({{ $get }} '{{ $self }}/cluster/healthz' '{{ $self }}/dir/status' | grep -o '"Url":' | wc -l)" -ge {{ int $weed.volumeServers }} ]
                {{- else }}
                # /healthz alone returns 200 even while the master has no leader, so the master must also list this server.
                - >-
                  {{ $reachable }} &&
                  {{ $get }} '{{ $self }}/healthz' 'https://{{ $master }}/dir/status' | grep -qF "\"$POD_NAME.{{ $domain }}:{{ $port }}\""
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
            - {name: certificates, mountPath: /etc/cairn/tls, readOnly: true}
      volumes:
        - {name: temporary, emptyDir: {}}
        # By this volume, the operator tells the pods that have TLS from those of an older chart.
        - name: certificates
          secret:
            secretName: {{ include "cairn.zoneSecret" (dict "root" $root "zone" $zone) }}
            defaultMode: 0400
            items: [{key: ca.crt, path: ca.crt}, {key: server.pem, path: server.pem}, {key: plain-gateways, path: plain-gateways}]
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
