{{- /* The host names under which an Ingress or an HTTPRoute serves S3, as JSON. */ -}}
{{- define "cairn.s3Hosts" -}}
{{- $hosts := list -}}
{{- range list .Values.ingress .Values.httpRoute | compact }}{{ if .enabled }}{{ $hosts = concat $hosts (.hosts | default list) }}{{ end }}{{ end -}}
{{- toJson $hosts -}}
{{- end }}

{{- /* The console's host name, if an Ingress or an HTTPRoute exposes it. */ -}}
{{- define "cairn.consoleHost" -}}
{{- $hosts := list -}}
{{- range $kind, $settings := pick (.Values.console | default dict) "ingress" "httpRoute" -}}
  {{- if ($settings).enabled -}}
    {{- $hosts = append $hosts (required (printf "console.%s.host is empty: set the console's host name" $kind) $settings.host) -}}
  {{- end -}}
{{- end -}}
{{- if gt (len (uniq $hosts)) 1 }}{{ fail "console.ingress.host and console.httpRoute.host differ, but the console has one host name" }}{{ end -}}
{{- first $hosts | default "" -}}
{{- end }}

{{- /* A Service for S3 clients. Takes `root`, `name`, `targetPort`, and the `settings` that the values have at `key`. */ -}}
{{- define "cairn.s3Service" -}}
{{- $values := .root.Values -}}
{{- $component := dict "root" .root "component" "gateway" "labels" .settings.labels "annotations" .settings.annotations -}}
{{- $balancer := list "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges" -}}
{{- $invalid := dict "LoadBalancer" list "NodePort" $balancer "ClusterIP" (concat $balancer (list "nodePort" "externalTrafficPolicy")) -}}
{{- $type := .settings.type | default "ClusterIP" -}}
{{- range get $invalid $type -}}
  {{- if get $.settings . }}{{ fail (printf "%s.%s does not apply to a Service of type %s. Remove it, or change the type" $.key . $type) }}{{ end -}}
{{- end -}}
{{- $fields := pick .settings "externalTrafficPolicy" "ipFamilyPolicy" "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  {{- include "cairn.metadata" $component | nindent 2 }}
spec:
  {{- include "cairn.withoutEmpty" (set $fields "type" $type) | nindent 2 }}
  {{- if eq $values.mode "directories" }}
  # A full store is not ready, but its only pod must still serve reads and deletes.
  publishNotReadyAddresses: true
  {{- else if dig "preferSameZone" true $values.s3.service }}
  {{- include "cairn.preferSameZone" .root | nindent 2 }}
  {{- end }}
  selector: {{- include "cairn.selector" $component | nindent 4 }}
  ports:
    - name: s3
      port: {{ .settings.port | default (include "cairn.s3Port" .root) }}
      targetPort: {{ .targetPort }}
      {{- with .settings.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- end }}

{{- /* An HTTPRoute to the Service of the same name. Takes `root`, `name`, `port`, `hosts`, `parentRefs` and its `settings`. */ -}}
{{- define "cairn.httpRoute" -}}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ .name }}
  {{- include "cairn.metadata" (dict "root" .root "component" "gateway" "labels" .settings.labels "annotations" .settings.annotations) | nindent 2 }}
spec:
  parentRefs: {{- toYaml .parentRefs | nindent 4 }}
  hostnames: {{ toJson .hosts }}
  rules:
    - backendRefs: [{name: {{ .name }}, port: {{ .port }}}]
      {{- with .settings.filters }}
      filters: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- /* This limits the whole transfer and not a pause in it, so any other default would end some large upload or download. */}}
      {{- $timeout := .settings.requestTimeout | default (.root.Values.httpRoute).requestTimeout | default "0s" }}
      {{- if ne $timeout "omit" }}
      timeouts: {request: {{ $timeout }}}
      {{- end }}
{{- end }}

{{- /* The labels and annotations of an Ingress. Takes `root` and its `settings`. */ -}}
{{- define "cairn.ingressMetadata" -}}
{{- /* The proxy must outwait a request that waits for a PostgreSQL primary. */ -}}
{{- $timeout := include "cairn.primaryWaitSeconds" .root | int | add 30 | max 300 | toString -}}
{{- /* Streams bodies of any size in both directions. */ -}}
{{- $nginx := dict "proxy-body-size" "0" "proxy-request-buffering" "off" "proxy-buffering" "off" "proxy-http-version" "1.1" "proxy-read-timeout" $timeout "proxy-send-timeout" $timeout "backend-protocol" (ternary "HTTPS" "HTTP" (ne .root.Values.s3.tlsSecret "")) -}}
{{- $annotations := dict -}}
{{- range $name, $value := $nginx }}{{ $_ := set $annotations (printf "nginx.ingress.kubernetes.io/%s" $name) $value }}{{ end -}}
{{- $annotations = merge (deepCopy (.settings.annotations | default dict)) $annotations -}}
{{- include "cairn.metadata" (dict "root" .root "component" "gateway" "labels" .settings.labels "annotations" $annotations) -}}
{{- end -}}
