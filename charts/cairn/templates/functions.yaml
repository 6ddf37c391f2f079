{{- if include "cairn.installsFunctions" . }}
{{- $name := printf "%s-functions" (include "cairn.name" .) -}}
{{- $cluster := include "cairn.databaseName" . -}}
{{- $job := dict "root" . "component" "functions" "name" $name "restartPolicy" "OnFailure" -}}
{{- $psql := list "psql" "--no-psqlrc" "--set=ON_ERROR_STOP=1" "--dbname=cairn" "--command" (.Files.Get "files/cloudnativepg.sql") -}}
{{- $pod := include "cairn.execPod" (set $job "arguments" (concat (list (printf "service/%s-rw" $cluster) "--container=postgres" "--") $psql)) -}}
{{- /* RBAC cannot select pods by label. Each new instance gets the next number. */ -}}
{{- $pods := list -}}
{{- range until (dig "status" "latestGeneratedNode" 0 (include "cairn.existingDatabase" . | fromJson) | int | add 30 | int) -}}
  {{- $pods = append $pods (printf "%s-%d" $cluster (add1 .)) -}}
{{- end -}}
{{- $service := dict "apiGroups" (list "") "resources" (list "services") "resourceNames" (list (print $cluster "-rw")) "verbs" (list "get") -}}
{{- $_ := set $job "rules" (list $service (dict "apiGroups" (list "") "resources" (list "pods") "verbs" (list "list" "watch"))) -}}
# Creates the SQL functions in one transaction. That needs the superuser, who can log in only inside the primary's pod.
# It is no hook, because an upgrade must not wait for a primary.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod template is immutable.
  name: {{ $name }}-{{ sha256sum $pod | trunc 8 }}
  {{- include "cairn.metadata" (pick $job "root" "component") | nindent 2 }}
spec:
  # Retries for days, until the Cluster has a primary.
  backoffLimit: 1000
  template: {{- $pod | nindent 4 }}
---
{{ include "cairn.execAccount" (set $job "pods" $pods) }}
{{- end }}
