{{- /* The Secrets that the hook in secrets.yaml generates. Unless stated otherwise, each template takes the root. */ -}}

{{- /* Those that the values do not supply, as a YAML list. `flag` is the option of `cairn chart-secrets`. */ -}}
{{- define "cairn.generatedSecrets" -}}
{{- if not .Values.gateway.rootCredentialsSecret }}
- {flag: root-key, name: {{ include "cairn.rootSecret" . }}, keys: [accessKeyID, secretAccessKey]}
{{- end }}
{{- if not .Values.admin.tokenSecret }}
- {flag: admin-token, name: {{ include "cairn.tokenSecret" . }}, keys: [tokens], isOwned: true}
{{- end }}
{{- if not .Values.admin.tlsSecret }}
- {flag: admin-tls, name: {{ include "cairn.adminTlsSecret" . }}, keys: [tls.crt, tls.key], isOwned: true}
{{- end }}
{{- end }}

{{- /*
Their labels and annotations, as JSON. Charts up to 0.7.0 had the Secrets in their manifests, so without `keep` an upgrade would
delete them. The labels name no version: a rollback to such a chart would conflict with a changed label.
*/ -}}
{{- define "cairn.generatedMetadata" -}}
{{- $annotations := dict "argocd.argoproj.io/compare-options" "IgnoreExtraneous" -}}
{{- $metadata := include "cairn.metadata" (dict "root" . "component" "admin" "keep" true "annotations" $annotations) | fromYaml -}}
{{- set $metadata "labels" (omit $metadata.labels "app.kubernetes.io/version" "helm.sh/chart") | toJson -}}
{{- end }}

{{- /*
Whether the hook has anything to do. An upgrade can be part of a recovery, so it must not wait for a pod without need. An installation
cannot rely on the Secrets that it finds, because the garbage collector may be about to delete them. Without lookups, none is found.
*/ -}}
{{- define "cairn.runsSecretsHook" -}}
{{- $metadata := include "cairn.generatedMetadata" . | fromJson -}}
{{- range $secret := include "cairn.generatedSecrets" . | fromYamlArray -}}
  {{- $found := lookup "v1" "Secret" $.Release.Namespace .name -}}
  {{- if or $.Release.IsInstall (and .isOwned (not ($found.metadata).ownerReferences)) }}yes{{ end -}}
  {{- range .keys -}}
    {{- if not (dig "data" . "" $found | b64dec | trim) }}yes{{ end -}}
  {{- end -}}
  {{- range $field, $entries := $metadata -}}
    {{- range $name, $value := $entries -}}
      {{- if ne (dig "metadata" $field $name "" $found) $value }}yes{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}
