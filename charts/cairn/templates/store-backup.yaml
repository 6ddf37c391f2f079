{{- include "cairn.checkStoreBackup" . -}}
{{- with include "cairn.storeBackup" . | fromYaml }}
{{- $name := printf "%s-backup" (include "cairn.name" $) -}}
{{- $gateway := printf "%s-0" (include "cairn.name" $) -}}
{{- $job := dict "root" $ "component" "store-backup" "name" $name "restartPolicy" "Never" "pods" (list $gateway) -}}
{{- /* A repeated Job waits for the run that an earlier one has started. */ -}}
{{- $create := list "cairn" "backup" "create" (print "/backup/" (include "cairn.storeDirectory" $)) "--ignore-existing" -}}
{{- $_ := set $job "arguments" (concat (list $gateway "--container=cairn" "--") $create) -}}
# The gateway writes the backup, and accepts the request only on its local socket.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  {{- include "cairn.metadata" (pick $job "root" "component") | nindent 2 }}
spec:
  schedule: {{ quote .schedule }}
  timeZone: Etc/UTC
  # A pod that cannot start must not block later backups. Ending a Job does not stop the gateway's run.
  concurrencyPolicy: Replace
  suspend: {{ not (int $.Values.gateway.replicas) }}
  jobTemplate:
    spec:
      backoffLimit: 4
      # The backup lacks lost objects, which another run would not change.
      podFailurePolicy:
        rules: [{action: FailJob, onExitCodes: {operator: In, values: [3]}}]
      template: {{- include "cairn.execPod" $job | nindent 8 }}
---
{{ include "cairn.execAccount" $job }}
{{- if not .existingClaim }}
---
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
