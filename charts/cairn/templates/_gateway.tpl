{{- /* The pod template of a gateway. Takes `root`, and `zone` with mode: clusters. */ -}}
{{- define "cairn.gatewayPod" -}}
{{- $root := .root -}}
{{- /* CAIRN_CONFIG and CAIRN_DATA let `kubectl exec ... cairn admin` and `cairn doctor` work without flags. */ -}}
{{- $variables := dict "CAIRN_CONFIG" "/etc/cairn/cairn.toml" "CAIRN_DATA" "/var/lib/cairn/data" -}}
{{- with .zone }}{{ $_ := set $variables "CAIRN_OWN_ZONE" .name }}{{ end -}}
{{- $given := include "cairn.environment" $root | fromYaml -}}
{{- $wait := include "cairn.primaryWaitSeconds" $root | int -}}
{{- /* A request that waits for a primary may finish during shutdown. The gateway's default timeout is 30 s. */ -}}
{{- $shutdown := max 30 $wait -}}
{{- with $given.CAIRN_SHUTDOWN_TIMEOUT -}}
  {{- $shutdown = include "cairn.seconds" (dict "duration" . "unit" "s") -}}
{{- else -}}
  {{- if $wait }}{{ $_ := set $variables "CAIRN_SHUTDOWN_TIMEOUT" (printf "%ds" $shutdown) }}{{ end -}}
{{- end -}}
{{- if $wait }}{{ $_ := set $variables "CAIRN_POSTGRESQL_PRIMARY_WAIT" (printf "%ds" $wait) }}{{ end -}}
{{- $_ := set $variables "CAIRN_PUBLIC_URL" (include "cairn.s3Endpoint" $root) -}}
{{- with $root.Values.s3.websiteDomain }}{{ $_ := set $variables "CAIRN_WEBSITE_DOMAIN" . }}{{ end -}}
{{- with $root.Values.s3.defaultObjectOwnership }}{{ $_ := set $variables "CAIRN_DEFAULT_OBJECT_OWNERSHIP" . }}{{ end -}}
{{- /* Only the gateway knows whether the store is new: a first installation can reuse volumes or a database. */ -}}
{{- if include "cairn.encryptsNewStore" $root }}{{ $_ := set $variables "CAIRN_ENCRYPT_NEW_STORE" "true" }}{{ end -}}
{{- with dig "erasureCoding" "classes" list $root.Values.gateway }}
  {{- $_ := set $variables "CAIRN_ERASURE_CODED_CLASS" (join "," .) }}
  {{- $_ := set $variables "CAIRN_ACCEPT_SHARED_DISKS" (dig "erasureCoding" "acceptSharedDisks" false $root.Values.gateway | toString) }}
{{- end -}}
{{- with include "cairn.issuer" $root -}}
  {{- $identity := $root.Values.workloadIdentity -}}
  {{- $_ := set $variables "CAIRN_OIDC_ISSUER" . -}}
  {{- $_ := set $variables "CAIRN_OIDC_AUDIENCE" ($identity.audience | default "cairn") -}}
  {{- $_ := set $variables "CAIRN_OIDC_JWKS_URL" ($identity.jwksURL | default "https://kubernetes.default.svc/openid/v1/jwks") -}}
{{- end -}}
{{- $console := $root.Values.console | default dict -}}
{{- $exposesConsole := include "cairn.consoleHost" $root -}}
{{- if $exposesConsole -}}
  {{- $_ := set $variables "CAIRN_CONSOLE_LISTEN" (printf "%s:9002" $root.Values.gateway.listenAddress) -}}
  {{- $_ := set $variables "CAIRN_CONSOLE_URL" (printf "https://%s" (include "cairn.consoleHost" $root)) -}}
{{- else if not (dig "enabled" true $console) -}}
  {{- $_ := set $variables "CAIRN_CONSOLE_LISTEN" "off" -}}
{{- end -}}
{{- $sso := ternary $console.sso dict (ne (dig "sso" "issuer" "" $console) "") -}}
{{- with $sso -}}
  {{- $_ := set $variables "CAIRN_SSO_ISSUER" .issuer -}}
  {{- $_ := set $variables "CAIRN_SSO_CLIENT_ID" (required "console.sso.issuer needs console.sso.clientID" .clientID) -}}
  {{- $_ := set $variables "CAIRN_SSO_ROLES_FILE" "/etc/cairn/sso/roles" -}}
  {{- if hasKey . "scopes" }}{{ $_ := set $variables "CAIRN_SSO_SCOPES" (join "," .scopes | default "openid") }}{{ end -}}
  {{- with .sessionLength }}{{ $_ := set $variables "CAIRN_SSO_SESSION_LENGTH" . }}{{ end -}}
  {{- with .jwksURL }}{{ $_ := set $variables "CAIRN_SSO_JWKS_URL" . }}{{ end -}}
  {{- if .clientSecret }}{{ $_ := set $variables "CAIRN_SSO_CLIENT_SECRET_FILE" "/etc/cairn/sso/client-secret" }}{{ end -}}
  {{- if .caSecret }}{{ $_ := set $variables "CAIRN_SSO_CA_FILE" "/etc/cairn/sso/ca.crt" }}{{ end -}}
{{- end -}}
{{- if include "cairn.hasDatabase" $root -}}
  {{- $_ := set $variables "CAIRN_CLOUDNATIVEPG_CLUSTER" (printf "%s/%s" $root.Release.Namespace (include "cairn.databaseName" $root)) -}}
  {{- $_ := set $variables "CAIRN_CLOUDNATIVEPG_CREDENTIALS" "/etc/cairn/kubernetes" -}}
  {{- $_ := set $variables "CAIRN_CLOUDNATIVEPG_EARLY_FAILOVER" "true" -}}
{{- end -}}
{{- if .zone -}}
  {{- $_ := set $variables "CAIRN_KUBERNETES_NAMESPACE" $root.Release.Namespace -}}
  {{- $_ := set $variables "CAIRN_KUBERNETES_CREDENTIALS" "/etc/cairn/kubernetes" -}}
{{- end -}}
{{- $usesApi := or (include "cairn.readsClusterKeys" $root) (eq $root.Values.mode "clusters") -}}
{{- if include "cairn.readsClusterKeys" $root -}}
  {{- $_ := set $variables "CAIRN_OIDC_CA_FILE" "/etc/cairn/kubernetes/ca.crt" -}}
  {{- $_ := set $variables "CAIRN_OIDC_TOKEN_FILE" "/etc/cairn/kubernetes/token" -}}
{{- end -}}
{{- $vault := $root.Values.vault | default dict -}}
{{- $embeddedKey := and (eq $root.Values.mode "directories") $root.Values.directories.masterKeySecret -}}
{{- if $embeddedKey }}{{ $_ := set $variables "CAIRN_MASTER_KEY_FILE" "/etc/cairn/master-key/master-key" }}{{ end -}}
{{- $variables = merge $variables (include "cairn.vaultVariables" $vault | fromYaml) (include "cairn.backupVariables" $root | fromYaml) -}}
{{- $variables = mergeOverwrite $variables $given -}}
{{- $checksum := include (print $root.Template.BasePath "/configmap.yaml") $root | sha256sum -}}
{{- $pod := dict "root" $root "component" "gateway" "zone" .zone "usesApi" $usesApi "annotations" (dict "checksum/configuration" $checksum) -}}
{{- with .zone -}}
  {{- $_ := set $pod "labels" (dict "cairn/zone" .name) -}}
  {{- $peers := dict "matchLabels" (merge (include "cairn.selector" $pod | fromYaml) $pod.labels) -}}
  {{- $_ := set $pod "spread" (list (dict "maxSkew" 1 "topologyKey" "kubernetes.io/hostname" "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" $peers)) -}}
{{- end -}}
{{- $backup := include "cairn.storeBackup" $root | fromYaml -}}
{{- $clusteredBackup := include "cairn.clusteredBackup" $root | fromYaml -}}
{{- $restore := $root.Values.directories.restore | default dict -}}
{{- with $restore.to }}{{ $_ := set $pod "labels" (dict "cairn/directory" .) }}{{ end -}}
{{- with .root.Values -}}
metadata: {{- include "cairn.podMetadata" $pod | nindent 2 }}
spec:
  {{- if or $usesApi $vault.kubernetesRole }}
  serviceAccountName: {{ include "cairn.name" $root }}-gateway
  {{- end }}
  # The gateway uses the Kubernetes API only for workload identity, the witness and the placement, through its own volume.
  automountServiceAccountToken: false
  enableServiceLinks: false
  # The preStop sleep, the shutdown timeout for running requests, 15 s to flush the logs and the history, and 25 s to close the store.
  terminationGracePeriodSeconds: {{ add 5 $shutdown 15 25 }}
  {{- include "cairn.podSpec" $pod | nindent 2 }}
  {{- if $restore.to }}
  # It runs at every start of the pod, and does nothing once the zones hold a store.
  initContainers:
    - name: restore
      image: {{ include "cairn.image" $root }}
      imagePullPolicy: {{ .image.pullPolicy }}
      args:
        - backup
        - restore
        - /backup/{{ $restore.from }}
        - --master-key-file=/etc/cairn/restore-key/master-key
        - --if-empty
        {{- if $restore.skipDamaged }}
        - --skip-damaged
        {{- end }}
      env:
        {{- range $name, $value := $variables }}
        - {name: {{ $name }}, value: {{ quote $value }}}
        {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources: {{- toYaml .gateway.resources | nindent 8 }}
      securityContext: {{- include "cairn.containerSecurity" $pod | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/cairn/cairn.toml, subPath: cairn.toml, readOnly: true}
        - {name: data, mountPath: /var/lib/cairn}
        - {name: backup, mountPath: /backup, readOnly: true}
        - {name: restore-key, mountPath: /etc/cairn/restore-key, readOnly: true}
        {{- if $vault.address }}
        - {name: vault, mountPath: /etc/cairn/vault, readOnly: true}
        {{- end }}
        {{- range .directories.zones }}
        - {name: zone-{{ .name }}, mountPath: /zones/{{ .name }}}
        {{- end }}
  {{- end }}
  containers:
    - name: cairn
      image: {{ include "cairn.image" $root }}
      imagePullPolicy: {{ .image.pullPolicy }}
      args: [serve, --config, /etc/cairn/cairn.toml]
      env:
        {{- range $name, $key := dict "CAIRN_ROOT_ACCESS_KEY_ID" "accessKeyID" "CAIRN_ROOT_SECRET_ACCESS_KEY" "secretAccessKey" }}
        {{- if not (hasKey $variables $name) }}
        - name: {{ $name }}
          valueFrom: {secretKeyRef: {name: {{ include "cairn.rootSecret" $root }}, key: {{ $key }}}}
        {{- end }}
        {{- end }}
        {{- range $name, $value := $variables }}
        - {name: {{ $name }}, value: {{ quote $value }}}
        {{- end }}
      ports:
        - {name: s3, containerPort: 9000}
        {{- if (.s3.proxyProtocol).from }}
        - {name: proxy-protocol, containerPort: 9003}
        {{- end }}
        - {name: health, containerPort: 9001}
        - {name: admin, containerPort: 9443}
        {{- if $exposesConsole }}
        - {name: console, containerPort: 9002}
        {{- end }}
        {{- if .metrics.enabled }}
        - {name: metrics, containerPort: 9100}
        {{- end }}
      # At startup a gateway may replay its log, restore a backup or wait for a PostgreSQL primary. /healthz does not depend on the
      # catalog or the zones, so none of that restarts a gateway. The timeouts are long, because a busy gateway that leaves the
      # Service overloads the others. They delay no reaction to a lost node, whose kubelet is lost too, or to a status of 503.
      startupProbe: {httpGet: {path: /healthz, port: health}, periodSeconds: 2, timeoutSeconds: 10, failureThreshold: {{ add 300 (div $wait 2) }}}
      livenessProbe: {httpGet: {path: /healthz, port: health}, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
      readinessProbe: {httpGet: {path: /readyz, port: health}, periodSeconds: 2, timeoutSeconds: 10, failureThreshold: 2}
      lifecycle:
        # Gives load balancers time to remove the pod.
        preStop: {sleep: {seconds: 5}}
      resources: {{- toYaml .gateway.resources | nindent 8 }}
      securityContext: {{- include "cairn.containerSecurity" $pod | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/cairn/cairn.toml, subPath: cairn.toml, readOnly: true}
        - {name: data, mountPath: /var/lib/cairn}
        - {name: admin-token, mountPath: /etc/cairn/admin-token, readOnly: true}
        - {name: admin-tls, mountPath: /etc/cairn/admin-tls, readOnly: true}
        {{- if $sso }}
        - {name: sso, mountPath: /etc/cairn/sso, readOnly: true}
        {{- end }}
        {{- if $usesApi }}
        - {name: kubernetes, mountPath: /etc/cairn/kubernetes, readOnly: true}
        {{- end }}
        {{- if .s3.tlsSecret }}
        - {name: s3-tls, mountPath: /etc/cairn/s3-tls, readOnly: true}
        {{- end }}
        {{- if $vault.address }}
        - {name: vault, mountPath: /etc/cairn/vault, readOnly: true}
        {{- end }}
        {{- if $embeddedKey }}
        - {name: master-key, mountPath: /etc/cairn/master-key, readOnly: true}
        {{- end }}
        {{- if eq .mode "directories" }}
        {{- range .directories.zones }}
        - {name: zone-{{ .name }}, mountPath: /zones/{{ .name }}}
        {{- end }}
        {{- if $backup }}
        - {name: backup, mountPath: /backup}
        {{- end }}
        {{- else }}
        - {name: master-key, mountPath: /etc/cairn/master-key, readOnly: true}
        {{- if $clusteredBackup.credentialsSecret }}
        - {name: backup-credentials, mountPath: /etc/cairn/backup, readOnly: true}
        {{- end }}
        {{- range include "cairn.tlsZones" $root | fromJsonArray }}
        - {name: zone-{{ .name }}, mountPath: /etc/cairn/zones/{{ .name }}, readOnly: true}
        {{- end }}
        {{- if or .clusters.postgresql.passwordSecret (include "cairn.hasDatabase" $root) }}
        - {name: postgresql, mountPath: /etc/cairn/postgresql, readOnly: true}
        {{- end }}
        {{- if or .clusters.postgresql.caSecret (include "cairn.hasDatabase" $root) }}
        - {name: postgresql-ca, mountPath: /etc/cairn/postgresql-ca, readOnly: true}
        {{- end }}
        {{- end }}
  volumes:
    - {name: configuration, configMap: {name: {{ include "cairn.configurationName" $root }}}}
    # Holds the admin socket and no durable data.
    - {name: data, emptyDir: {}}
    - {name: admin-token, secret: {secretName: {{ include "cairn.tokenSecret" $root }}, defaultMode: 0400}}
    - {name: admin-tls, secret: {secretName: {{ include "cairn.adminTlsSecret" $root }}, defaultMode: 0400}}
    {{- with $sso }}
    - name: sso
      projected:
        defaultMode: 0400
        sources:
          - configMap: {name: {{ include "cairn.name" $root }}-sso-roles}
          {{- with .clientSecret }}
          - secret: {name: {{ quote . }}, items: [{key: client-secret, path: client-secret}]}
          {{- end }}
          {{- with .caSecret }}
          - secret: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
          {{- end }}
    {{- end }}
    {{- if $usesApi }}
    - name: kubernetes
      projected:
        defaultMode: 0400
        sources:
          - serviceAccountToken: {path: token}
          - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
    {{- end }}
    {{- if .s3.tlsSecret }}
    - {name: s3-tls, secret: {secretName: {{ .s3.tlsSecret }}, defaultMode: 0400}}
    {{- end }}
    {{- if $vault.address }}
    {{- include "cairn.vaultVolume" $vault | nindent 4 }}
    {{- end }}
    {{- with $backup }}
    - {name: backup, persistentVolumeClaim: {claimName: {{ quote .claim }}}}
    {{- end }}
    {{- if $clusteredBackup.credentialsSecret }}
    {{- include "cairn.backupCredentialsVolume" $clusteredBackup | nindent 4 }}
    {{- end }}
    {{- if $restore.to }}
    # The administrator deletes this Secret after the restore.
    - {name: restore-key, secret: {secretName: {{ $restore.masterKeySecret | default $embeddedKey | quote }}, defaultMode: 0400, optional: true}}
    {{- end }}
    {{- with $embeddedKey }}
    - {name: master-key, secret: {secretName: {{ quote . }}, defaultMode: 0400}}
    {{- end }}
    {{- if eq .mode "clusters" }}
    - {name: master-key, secret: {secretName: {{ required "clusters.masterKeySecret is required: create the master key once and back it up (docs/getting-started/kubernetes.md)" .clusters.masterKeySecret }}, defaultMode: 0400}}
    {{- range include "cairn.tlsZones" $root | fromJsonArray }}
    - name: zone-{{ .name }}
      secret:
        secretName: {{ .secret }}
        defaultMode: 0400
        items: [{key: ca.crt, path: ca.crt}, {key: gateway.pem, path: gateway.pem}, {key: plain-text, path: plain-text}]
    {{- end }}
    {{- if include "cairn.hasDatabase" $root }}
    - {name: postgresql, secret: {secretName: {{ include "cairn.databasePasswordSecret" $root }}, defaultMode: 0400}}
    - {name: postgresql-ca, secret: {secretName: {{ include "cairn.databaseCaSecret" $root }}, defaultMode: 0400, items: [{key: ca.crt, path: ca.crt}]}}
    {{- else }}
    {{- with .clusters.postgresql.passwordSecret }}
    - {name: postgresql, secret: {secretName: {{ . }}, defaultMode: 0400}}
    {{- end }}
    {{- with .clusters.postgresql.caSecret }}
    - {name: postgresql-ca, secret: {secretName: {{ . }}, defaultMode: 0400}}
    {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
