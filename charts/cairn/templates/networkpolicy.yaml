{{- if .Values.networkPolicy.enabled }}
{{- $name := include "cairn.name" . -}}
{{- $gateway := include "cairn.selector" (dict "root" . "component" "gateway") -}}
{{- $operator := include "cairn.selector" (dict "root" . "component" "operator") -}}
{{- $hasCosi := (.Values.cosi).enabled -}}
{{- /* The metrics have no authentication, and name every tenant's buckets. */ -}}
{{- $scrapers := .Values.networkPolicy.metricsFrom | default (list (dict "podSelector" dict)) -}}
{{- with .Values.networkPolicy -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "cairn.metadata" (dict "root" $ "component" "gateway") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- $gateway | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: s3}, {port: health}]
    {{- if ($.Values.s3.proxyProtocol).from }}
    - ports: [{port: proxy-protocol}]
    {{- end }}
    - ports: [{port: admin}]
      from:
        - podSelector:
            matchLabels: {{- $operator | nindent 14 }}
        {{- if $hasCosi }}
        - podSelector:
            matchLabels: {{- include "cairn.selector" (dict "root" $ "component" "cosi") | nindent 14 }}
        {{- end }}
        {{- with .adminFrom }}{{ toYaml . | nindent 8 }}{{ end }}
    {{- if include "cairn.consoleHost" $ }}
    - ports: [{port: console}]
    {{- end }}
    {{- if $.Values.metrics.enabled }}
    - ports: [{port: metrics}]
      from: {{- toYaml $scrapers | nindent 8 }}
    {{- end }}
{{- range $component, $isEnabled := dict "operator" $.Values.operator.enabled "cosi" $hasCosi }}
{{- if $isEnabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-{{ $component }}
  {{- include "cairn.metadata" (dict "root" $ "component" $component) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "cairn.selector" (dict "root" $ "component" $component) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: metrics}]
      from: {{- toYaml $scrapers | nindent 8 }}
{{- end }}
{{- end }}
{{- if include "cairn.hasSeaweedfs" $ }}
---
# A server of an older chart authenticates no client until its restart.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-seaweedfs
  # It must last as long as the StatefulSets.
  {{- include "cairn.metadata" (dict "root" $ "component" "seaweedfs" "keepInArgoCD" true) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "cairn.selector" (dict "root" $ "component" "seaweedfs") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- $gateway | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "cairn.selector" (dict "root" $ "component" "seaweedfs") | nindent 14 }}
{{- end }}
{{- end }}
{{- end }}
