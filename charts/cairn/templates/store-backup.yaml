{{- include "cairn.checkStoreBackup" . -}}
{{- include "cairn.checkClusteredBackup" . -}}
{{- with include "cairn.storeBackup" . | fromYaml }}
{{- if not .existingClaim }}
# It is no claim template, because those of an existing StatefulSet are immutable.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .claim }}
  {{- include "cairn.metadata" (dict "root" $ "component" "store-backup" "keep" true) | nindent 2 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources: {requests: {storage: {{ quote .size }}}}
{{- end }}
{{- end }}
