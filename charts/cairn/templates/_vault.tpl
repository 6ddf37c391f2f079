{{- /* The gateway's variables for Vault, as YAML. Takes the values below `vault`. */ -}}
{{- define "cairn.vaultVariables" -}}
{{- if .address -}}
CAIRN_VAULT_ADDRESS: {{ quote .address }}
CAIRN_VAULT_TRANSIT_KEY: {{ .transitKey | default "cairn" | quote }}
CAIRN_VAULT_TRANSIT_MOUNT: {{ .transitMount | default "transit" | quote }}
CAIRN_VAULT_ALLOW_WITHOUT_TLS: {{ .allowWithoutTLS | default false | quote }}
{{- if .kubernetesRole }}
CAIRN_VAULT_KUBERNETES_ROLE: {{ quote .kubernetesRole }}
CAIRN_VAULT_KUBERNETES_MOUNT: {{ .kubernetesMount | default "kubernetes" | quote }}
CAIRN_VAULT_KUBERNETES_JWT_FILE: /etc/cairn/vault/token
{{- else }}
CAIRN_VAULT_TOKEN_FILE: /etc/cairn/vault/token
{{- end }}
{{- if .caSecret }}
CAIRN_VAULT_CA: /etc/cairn/vault/ca.crt
{{- end }}
{{- with .namespace }}
CAIRN_VAULT_NAMESPACE: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The volume of those files. With its own audience, the service account's token is useless at the API server. */ -}}
{{- define "cairn.vaultVolume" -}}
- name: vault
  projected:
    defaultMode: 0400
    sources:
      {{- if .kubernetesRole }}
      - serviceAccountToken: {path: token, audience: {{ .audience | default "vault" | quote }}}
      {{- else }}
      - secret: {name: {{ quote .tokenSecret }}, items: [{key: token, path: token}]}
      {{- end }}
      {{- with .caSecret }}
      - secret: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
      {{- end }}
{{- end }}
