{{- if include "cairn.hasDatabase" . -}}
{{- include "cairn.checkPromotionGate" . }}
{{- include "cairn.checkCloudNativePG" . }}
{{- include "cairn.checkRestore" . -}}
# The catalog. A commit is acknowledged once two instances have it, and only an instance that has it can be promoted (P3).
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata:
  name: {{ include "cairn.databaseName" . }}
  # It holds all object names, versions and access keys.
  {{- $annotations := dict "cairn/archives" (include "cairn.checkedArchives" .) "cairn/initial-functions" (include "cairn.initialFunctions" .) }}
  {{- include "cairn.metadata" (dict "root" . "component" "catalog" "keep" true "annotations" (include "cairn.withoutEmpty" $annotations | fromYaml)) | nindent 2 }}
spec: {{- include "cairn.databaseSpec" . | nindent 2 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "cairn.databaseName" . }}-instances
  {{- include "cairn.metadata" (dict "root" . "component" "catalog") | nindent 2 }}
spec:
  # Gateways find the primary themselves, and read from the standbys while there is none.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    cnpg.io/cluster: {{ include "cairn.databaseName" . }}
    cnpg.io/podRole: instance
  ports:
    - {name: postgresql, port: 5432}
{{- end }}
